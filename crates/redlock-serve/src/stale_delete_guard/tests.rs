use super::*;

#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "an `Instant` comes from nowhere else"
)]
fn each_connection_has_its_own_last_locks_and_old_ones_are_forgotten() {
    let (locks, until) = (LastLocks::default(), Instant::now());
    let lock = |token: &str| LastLock {
        token: token.to_owned(),
        expires_at: until,
    };
    locks.put(LockUser::Connection(1), "k", lock("a"));
    locks.put(LockUser::Connection(2), "k", lock("b"));
    locks.put(LockUser::Connection(1), "k", lock("c"));
    locks.forget_if_unchanged(LockUser::Connection(1), "k", &lock("a"));
    assert_eq!(locks.get(LockUser::Connection(1), "k"), Some(lock("c")));
    for name in 0..3 * GENERATION_SIZE {
        locks.put(LockUser::Connection(3), &name.to_string(), lock("d"));
    }
    assert_eq!(locks.get(LockUser::Connection(2), "k"), None);
    let last = (3 * GENERATION_SIZE - 1).to_string();
    assert_eq!(locks.get(LockUser::Connection(3), &last), Some(lock("d")));
    locks.forget(LockUser::Connection(3), &last);
    assert_eq!(locks.get(LockUser::Connection(3), &last), None);
    let locks = locks.lock();
    let remembered = locks.young.len() + locks.old.len();
    assert!(remembered <= 2 * GENERATION_SIZE, "{remembered}");
}
