use super::*;

fn full() -> Record {
    Record {
        id: "aa".into(),
        sequence: 12,
        run: "r".into(),
        past: vec![
            RecordChange {
                run: "q".into(),
                sequence: 9,
            },
            RecordChange {
                run: "p".into(),
                sequence: 4,
            },
        ],
        replication_id: "p".into(),
        is_durable: true,
        made: 1,
        memory_since: 2,
        broken_by: MemoryBreak::RolledBack,
        is_declared: true,
        unused_since: Some(2),
        evicted_keys: 3,
        evicted: Some(4),
        announced: [(20_000, Span { first: 5, last: 6 })].into(),
        lists: [
            ("2 of aa bb cc", false, ChangeProgress::Begun),
            (
                "2 of aa bb cc > 2 of cc dd ee",
                false,
                ChangeProgress::Closed,
            ),
            ("2 of aa bb dd", true, ChangeProgress::Begun),
            ("2 of aa bb dd > 2 of cc dd ee", true, ChangeProgress::Done),
        ]
        .map(|(list, is_left, progress)| {
            (
                list.into(),
                ListUse {
                    first: 7,
                    last: 8,
                    is_left,
                    progress,
                },
            )
        })
        .into(),
        met: [(
            "bb".to_owned(),
            MetNode {
                first: 11,
                change: RecordChange {
                    run: "s".into(),
                    sequence: 13,
                },
            },
        )]
        .into(),
        clocks: [(
            "bb".to_owned(),
            PeerClock {
                at: 14,
                least: -15,
                most: 16,
            },
        )]
        .into(),
        retention: Some((20, 21)),
    }
}

fn record(fields: &Texts) -> Option<Record> {
    let fields = fields.iter().map(|(name, text)| (&**name, &**text));
    super::record(&fields.collect::<Vec<_>>())
}

#[test]
fn what_is_written_is_read_again() {
    let plain = Record {
        is_durable: false,
        is_declared: false,
        evicted: None,
        ..full()
    };
    for written in [full(), plain] {
        assert_eq!(record(&texts(&written)), Some(written));
    }
}

#[test]
fn only_what_differs_is_written() {
    let mut later = Record {
        sequence: 13,
        evicted: None,
        ..full()
    };
    later.met.clear();
    later.announced.insert(
        30_000,
        Span {
            first: 18,
            last: 19,
        },
    );
    let old = texts(&full());
    let (gone, written) = changes(&old, texts(&later));
    assert_eq!(gone, ["evicted", "met:bb"]);
    assert_eq!(
        written.into_iter().collect::<Vec<_>>(),
        [("sequence", "13"), ("ttl:30000", "18 19")]
            .map(|(name, text)| (name.to_owned(), text.to_owned()))
    );
}

#[test]
fn half_a_record_is_none() {
    for name in [
        "id",
        "sequence",
        "run",
        "replication_id",
        "made",
        "whole",
        "broken_by",
        "evicted_keys",
    ] {
        let mut fields = texts(&full());
        fields.remove(name);
        assert_eq!(record(&fields), None, "{name}");
    }
    assert_eq!(super::record(&[("declared", "1")]), None);
}

#[test]
fn of_half_a_record_only_fields_of_later_versions_stay() {
    let text = |text: &str| Value::BulkString(text.into());
    let fields = ["declared", "ttl:5", "later"].map(|name| (text(name), text("1")));
    let stored = Stored::parse(&Value::Map(fields.into())).unwrap();
    assert!(stored.is_declared);
    assert_eq!(
        stored.remains.into_keys().collect::<Vec<_>>(),
        ["declared", "ttl:5"]
    );
}
