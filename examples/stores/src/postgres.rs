//! A fenced read-modify-write on a PostgreSQL row.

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
