//! Sentences that the remedies of several subcommands share. See CONTRIBUTING.md, "Remedies".

/// The end of each remedy that gives locks other nodes, another database or another name. The
/// library's advice has the same words.
pub(crate) const MOVED_LOCKS_WARNING: &str = "Do not move locks to other nodes, databases or \
     names by simply redeploying their clients, because a lock could get a second holder; follow \
     docs/change-nodes.md, \"Move locks\".";

#[cfg(test)]
mod tests {
    use redlock_quorum::NodeFailure;

    use super::*;

    #[test]
    fn the_warning_about_moved_locks_has_the_words_of_the_library() {
        let advice = NodeFailure::NodesLeftOut.advice();
        assert!(advice.ends_with(MOVED_LOCKS_WARNING), "{advice}");
    }
}
