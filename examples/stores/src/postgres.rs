//! A fenced read-modify-write on one PostgreSQL row, and a transfer between two rows.

use tokio_postgres::Client;

/// The table. A row without a stamp would refuse every holder, so the column is `NOT NULL`.
pub const TABLE: &str = "CREATE TABLE account (
    id BIGINT PRIMARY KEY,
    balance BIGINT NOT NULL,
    fence BIGINT NOT NULL DEFAULT 0
)";

/// Reads and stamps in one statement. From then on, earlier holders are refused.
pub const READ: &str =
    "UPDATE account SET fence = $1 WHERE id = $2 AND fence <= $1 RETURNING balance";

/// Writes if the stamp is still ours.
pub const WRITE: &str = "UPDATE account SET balance = $3 WHERE id = $2 AND fence = $1";

/// Reads and stamps two rows. The order of the row locks keeps a stale holder and the current one
/// from deadlocking.
pub const READ_TWO: &str = "\
WITH ours AS (SELECT id FROM account WHERE id IN ($2, $3) AND fence <= $1 ORDER BY id FOR UPDATE)
UPDATE account SET fence = $1 FROM ours WHERE account.id = ours.id RETURNING account.id, balance";

/// Ends the transaction of a paused holder before its lock expires.
pub const TIMEOUT: &str = "SET LOCAL idle_in_transaction_session_timeout = '5s'";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("a later holder has accessed the account, or the account does not exist")]
    Stale,
    #[error(transparent)]
    Database(#[from] tokio_postgres::Error),
}

/// Stamps the account, and returns its balance.
pub async fn read_balance(database: &Client, fence: i64, id: i64) -> Result<i64, Error> {
    let row = database.query_opt(READ, &[&fence, &id]).await?;
    Ok(row.ok_or(Error::Stale)?.get("balance"))
}

/// Writes the balance. The same holder must have called [`read_balance`].
pub async fn write_balance(
    database: &Client,
    fence: i64,
    id: i64,
    balance: i64,
) -> Result<(), Error> {
    match database.execute(WRITE, &[&fence, &id, &balance]).await? {
        0 => Err(Error::Stale),
        _ => Ok(()),
    }
}

/// Moves money between two different accounts, under one `lock_all` of both.
pub async fn transfer(
    database: &mut Client,
    fence: i64,
    from: i64,
    to: i64,
    amount: i64,
) -> Result<(), Error> {
    // An early return drops the transaction, which rolls it back.
    let transaction = database.transaction().await?;
    transaction.batch_execute(TIMEOUT).await?;
    let rows = transaction.query(READ_TWO, &[&fence, &from, &to]).await?;
    if rows.len() < 2 {
        return Err(Error::Stale);
    }
    for row in rows {
        let id: i64 = row.get("id");
        let change = if id == from { -amount } else { amount };
        let balance = row.get::<_, i64>("balance") + change;
        write_balance(transaction.client(), fence, id, balance).await?;
    }
    Ok(transaction.commit().await?)
}
