use std::cell::Cell;

use futures::future::join_all;

use super::*;

#[tokio::test(start_paused = true)]
async fn concurrency_is_limited_but_slow_commands_stop_counting_toward_the_limit() {
    for (takes, most) in [
        (SLOW_AFTER / 2, COMMANDS_MAX),
        (SLOW_AFTER * 9, 9 * COMMANDS_MAX),
    ] {
        let pace = ConcurrencyLimiter::default();
        let running = Cell::new(0);
        let seen = Cell::new(0);
        let command = async || {
            running.set(running.get() + 1);
            seen.set(running.get().max(seen.get()));
            tokio::time::sleep(takes).await;
            running.set(running.get() - 1);
        };
        join_all((0..20 * COMMANDS_MAX).map(|_| pace.run_with_permit(command()))).await;
        assert_eq!(seen.get(), most, "{takes:?}");
    }
}
