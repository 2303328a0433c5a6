use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};

use super::*;

const LIMIT: Duration = Duration::from_millis(20);

#[tokio::test]
async fn a_hung_file_read_blocks_one_thread_and_is_reported() {
    let started = Arc::new(AtomicUsize::new(0));
    let (go_on, gone_on) = mpsc::channel::<usize>();
    let gone_on = Arc::new(std::sync::Mutex::new(gone_on));
    let counted = Arc::clone(&started);
    let reread = FileReloader::new(("password_file", "/slow"), LIMIT, move || {
        counted.fetch_add(1, Ordering::SeqCst);
        Ok(gone_on.lock().unwrap().recv().unwrap())
    });
    for _ in 0..5 {
        let failure = reread.read().await.unwrap_err();
        assert_eq!(
            failure.to_string(),
            "password_file: cannot read /slow: not read within 20ms"
        );
    }
    // The thread may start late on a busy machine.
    while started.load(Ordering::SeqCst) == 0 {
        tokio::task::yield_now().await;
    }
    assert_eq!(started.load(Ordering::SeqCst), 1);
    go_on.send(1).unwrap();
    go_on.send(2).unwrap();
    // The first read may have finished by now; its result is then outdated and not used.
    let reread = FileReloader {
        limit: Duration::from_secs(10),
        ..reread
    };
    assert!(reread.read().await.is_ok());
    assert!(started.load(Ordering::SeqCst) <= 2);
}

/// A runtime blocks while its connection reads the file. The watchdog's connection reads it too.
#[tokio::test]
async fn a_reader_that_is_not_polled_delays_no_other_reader() {
    let (go_on, gone_on) = mpsc::channel::<()>();
    let gone_on = Arc::new(std::sync::Mutex::new(gone_on));
    let limit = Duration::from_secs(10);
    let file = FileReloader::new(("password_file", "/file"), limit, move || {
        Ok(gone_on.lock().unwrap().recv().is_err())
    });
    let mut blocked = std::pin::pin!(file.read());
    assert!(futures::poll!(&mut blocked).is_pending());
    drop(go_on);
    assert_eq!(file.read().await, Ok(true));
}
