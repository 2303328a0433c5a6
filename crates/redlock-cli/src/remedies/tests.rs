use redlock_quorum::NodeFailure;

use super::*;

#[test]
fn the_warning_about_moved_locks_has_the_words_of_the_library() {
    let advice = NodeFailure::NodesLeftOut.advice();
    assert!(advice.ends_with(MOVED_LOCKS_WARNING), "{advice}");
}
