//! Sentences that several messages share. They are macros, so that `concat!` can make them part of
//! a `&'static str`.

/// The end of each remedy that gives locks other nodes, another database or another name.
#[macro_export]
macro_rules! moved_locks_warning {
    () => {
        "Do not move locks to other nodes, databases or names by simply redeploying their \
         clients, because a lock could get a second holder; follow docs/change-nodes.md, \
         \"Move locks\"."
    };
}
