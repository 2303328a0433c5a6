use super::*;

#[test]
fn each_ending_has_its_exit_code_and_only_a_failure_ends_the_hold_early() {
    use BackgroundLimit::{MaxHold, Wait};
    use Interruption::{GuardianDied, HeldTooLong, LockLost};

    let hold = |seconds, after_failure| MinimumHold {
        at_least: Duration::from_secs(seconds),
        after_failure,
    };
    let term = BackgroundLimit::Signal(15);
    for (status, interruption, cut_by, code, has_failed) in [
        (Some(0), None, None, 0, false),
        (Some(7 << 8), None, None, 7, true),
        (Some(124 << 8), None, None, 124, true),
        (Some(9), None, None, 137, true),
        (None, None, None, 71, true),
        (Some(0), None, Some(Wait), 124, false),
        (Some(0), None, Some(MaxHold), 124, false),
        (Some(0), None, Some(term), 143, true),
        (Some(0), Some(GuardianDied), None, 137, true),
        (None, Some(GuardianDied), None, 137, true),
        (Some(7 << 8), Some(GuardianDied), None, 7, true),
        (Some(0), Some(GuardianDied), Some(Wait), 124, true),
    ] {
        let ending = Ending {
            status,
            interruption,
            cut_by,
        };
        let release = Verdict::Release(Exit::chosen(code));
        let leave = Verdict::Leave(Exit::chosen(code));
        assert_eq!(ending.verdict(hold(0, true)), release, "{ending:?}");
        assert_eq!(ending.verdict(hold(60, true)), leave, "{ending:?}");
        let unless_failed = if has_failed { release } else { leave };
        assert_eq!(ending.verdict(hold(60, false)), unless_failed, "{ending:?}");
        for (interruption, verdict) in [
            (LockLost, Verdict::LockLost),
            (HeldTooLong, Verdict::HeldTooLong),
        ] {
            let interruption = ending.interruption.max(Some(interruption));
            let ending = Ending {
                interruption,
                ..ending
            };
            assert_eq!(ending.verdict(hold(60, true)), verdict, "{ending:?}");
        }
    }
}
