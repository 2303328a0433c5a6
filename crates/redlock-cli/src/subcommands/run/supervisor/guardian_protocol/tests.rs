#![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]

use super::*;

/// The guardian sends the names of a large job while the tool is paused, and must still act on time.
#[tokio::test]
async fn messages_beyond_the_sockets_capacity_neither_block_nor_get_lost() {
    let (near, far) = UnixStream::pair().unwrap();
    let mut guardian = Channel::new(near).await;
    let mut tool = Channel::new(far).await;
    let large = FromGuardian::Awaited(vec!["a process (4711)".to_owned(); 100_000]);
    assert!(!tool.has_unread());
    guardian.send(&large);
    guardian.send(&FromGuardian::Gone);
    assert!(tool.has_unread());
    assert!(!guardian.unsent.is_empty());

    let sending = async move { guardian.flush().await };
    let receiving = async {
        for expected in [Some(large), Some(FromGuardian::Gone), None] {
            assert_eq!(tool.receive().await, expected);
        }
    };
    tokio::join!(sending, receiving);
}
