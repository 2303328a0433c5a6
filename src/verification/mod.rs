//! Verification code: the simulation and the Shuttle harness. None of it is shipped, so a reader
//! of the library can skip this module.

pub(crate) mod planted;
#[cfg(all(test, redlock_shuttle))]
pub(crate) mod shuttle_harness;
#[cfg(test)]
mod simulation;
#[cfg(test)]
#[cfg(unix)]
pub(crate) mod support;

/// Returns the size of a search: `small`, or `full` with `make test SEARCHES=full`, as in CI. The
/// small search must still find the bug that the test guards against.
#[cfg(test)]
pub(crate) fn search_size<T>(small: T, full: T) -> T {
    match std::env::var("SEARCHES").as_deref() {
        Ok("full") => full,
        Ok("small") | Err(_) => small,
        Ok(other) => panic!("SEARCHES is `{other}`, but must be `small` or `full`"),
    }
}
