//! A fenced relay for an outbox in PostgreSQL. `fence` is the leader's.

use tokio_postgres::{Client, Error};

/// The messages, and one row with the stamp of the whole outbox.
pub const TABLES: &str = "\
CREATE TABLE outbox (id BIGSERIAL PRIMARY KEY, payload TEXT NOT NULL);
CREATE TABLE relay (fence BIGINT NOT NULL);
INSERT INTO relay VALUES (0)";

/// Stamps the outbox, and reads a batch. A stale leader gets no rows.
pub const READ: &str = "\
WITH stamp AS (UPDATE relay SET fence = $1 WHERE fence <= $1 RETURNING fence)
SELECT id, payload FROM outbox, stamp ORDER BY id LIMIT 100";

/// Deletes the messages that were sent, if the stamp is still ours.
pub const DELETE: &str = "DELETE FROM outbox USING relay WHERE id = ANY($2) AND fence = $1";

/// A message. Its `id` is the idempotency key, because a message can be sent twice.
pub struct Message {
    pub id: i64,
    pub payload: String,
}

/// Sends one batch, and returns the number of messages that have left the outbox. Pause if that
/// is 0: the outbox is empty, or this leader is stale, and `lead` is about to cancel it.
pub async fn relay_batch<E: From<Error>>(
    database: &Client,
    fence: i64,
    mut send: impl AsyncFnMut(Message) -> Result<(), E>,
) -> Result<u64, E> {
    let mut sent = Vec::new();
    for row in database.query(READ, &[&fence]).await? {
        let id = row.get("id");
        let payload = row.get("payload");
        send(Message { id, payload }).await?;
        sent.push(id);
    }
    Ok(database.execute(DELETE, &[&fence, &sent]).await?)
}
