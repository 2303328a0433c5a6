//! Interleavings of a restore with the calls that end its lock.

use shuttle::thread;

use super::*;
use crate::verification::shuttle_harness::{explore, with_client};

/// What one thread does to a lock while another extends it. `queue_delete` stands for the commands.
type Ending = fn(&Restores, &Claim, &Token, &dyn Fn());

/// A node executes the commands in the order in which they are queued. It lacks the key, and a
/// quorum confirms the extension unless the deletion is ahead of it.
fn extend_beside(end: Ending) {
    with_client(|coordinator, _| {
        let restores = Arc::clone(&coordinator.restores);
        let claim = coordinator.settings().exclusive_claim("job").unwrap();
        let token = Token::new("me", 1);
        let queue = Arc::new(Mutex::new(Vec::new()));
        let ending = thread::spawn({
            let (restores, claim) = (Arc::clone(&restores), claim.clone());
            let (token, queue) = (token.clone(), Arc::clone(&queue));
            move || end(&restores, &claim, &token, &|| queue.lock().push("delete"))
        });
        let round = restores.begin_round(&claim, &token, Moment::NEVER);
        let is_confirmed = queue.lock().is_empty();
        if is_confirmed {
            round.queue_restore(|_| queue.lock().push("restore"));
        }
        ending.join().unwrap();
        assert_eq!(queue.lock().last(), Some(&"delete"));
    });
}

#[test]
fn no_restore_follows_a_release() {
    explore(|| {
        extend_beside(|restores, claim, token, queue_delete| {
            restores.release(claim, token, queue_delete);
        });
    });
}

#[test]
fn no_restore_follows_a_break() {
    explore(|| {
        extend_beside(|restores, claim, _, queue_delete| {
            let _in_progress = restores.begin_break(claim);
            queue_delete();
        });
    });
}
