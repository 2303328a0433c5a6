use super::*;

/// A `&Guard` that a spawned task holds across an await needs `Sync`.
#[test]
fn guard_is_send_and_sync() {
    fn assert_send_and_sync<T: Send + Sync + 'static>() {}
    assert_send_and_sync::<Guard>();
    assert_send_and_sync::<Lease>();
    assert_send_and_sync::<crate::Mutex>();
    assert_send_and_sync::<crate::Redlock>();
}
