use super::WriteOutcome::{Applied, LostUpdate, Refused};
use super::*;

/// The first holder reads and is paused. The second holder reads. The first holder resumes and
/// writes, the second one writes, and the first one writes again.
#[test]
fn a_lost_update_is_prevented_only_if_reads_store_the_fencing_token() {
    for (stamping, expected) in [
        (Stamping::OnRead, [Refused, Applied, Refused]),
        (Stamping::OnWrite, [Applied, LostUpdate, Refused]),
        (Stamping::Never, [Applied, LostUpdate, LostUpdate]),
    ] {
        let mut store = FencedStore::new(stamping);
        let mut first = store.read(0, 1);
        let mut second = store.read(0, 2);
        let outcomes = [
            store.write(0, 1, &mut first),
            store.write(0, 2, &mut second),
            store.write(0, 1, &mut first),
        ];
        assert_eq!(outcomes, expected, "{stamping:?}");
    }
}
