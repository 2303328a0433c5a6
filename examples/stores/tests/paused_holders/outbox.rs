//! A relay whose leader is paused in the middle of a batch, while the next leader takes over.

use std::cell::RefCell;

use redlock_stores::outbox::{self, Message, relay_batch};
use tokio_postgres::Error;

use crate::{connect_postgres, stale_and_current, statement};

#[test]
fn documented_outbox_statements_match_the_tested_ones() {
    assert_eq!(statement("outbox-tables"), outbox::TABLES);
    assert_eq!(statement("outbox-read"), outbox::READ);
    assert_eq!(statement("outbox-delete"), outbox::DELETE);
}

/// The stale leader is paused before it sends message 2. The current leader reads the messages 1 to
/// 3, and its broker is down. The stale leader resumes, and then the current one tries again.
#[tokio::test]
async fn a_paused_relay_repeats_at_most_its_batch_and_deletes_nothing() {
    let [stale, current] = stale_and_current().await.map(|guard| guard.fence());
    let database = connect_postgres("outbox").await;
    database.batch_execute(outbox::TABLES).await.unwrap();
    let insert = "INSERT INTO outbox (payload) VALUES ('paid')";
    for _ in 0..2 {
        database.batch_execute(insert).await.unwrap();
    }
    let sent = RefCell::new(Vec::new());
    let send = async |message: Message| {
        sent.borrow_mut().push(message.id);
        Ok::<_, Error>(())
    };

    let paused = relay_batch(&database, stale, async |message| {
        if message.id == 2 {
            database.batch_execute(insert).await?;
            let failing = relay_batch(&database, current, async |_| {
                Err::<(), Box<dyn std::error::Error>>("the broker is down".into())
            });
            failing.await.unwrap_err();
        }
        send(message).await
    });
    assert_eq!(paused.await.unwrap(), 0);
    assert_eq!(relay_batch(&database, stale, &send).await.unwrap(), 0);
    assert_eq!(sent.take(), [1, 2]);

    for removed in [3, 0] {
        let relayed = relay_batch(&database, current, &send).await;
        assert_eq!(relayed.unwrap(), removed);
    }
    assert_eq!(sent.take(), [1, 2, 3]);
}
