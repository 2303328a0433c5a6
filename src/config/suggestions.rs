//! Suggestions for the name of a setting that does not exist.

/// The maximum number of settings in one suggestion. A name that fits more is too vague.
const RELATED_MAX: usize = 3;

/// Words that other lock libraries use, and the settings that correspond to them.
const SYNONYMS: [(&[&str], &str); 4] = [
    (&["retries", "retry_count", "tries"], "retry.attempts"),
    (&["expire", "expiry", "lease", "lease_time"], "ttl"),
    (&["hosts", "servers", "url", "urls"], "nodes"),
    (&["auto_renewal", "renew", "watchdog"], "keep_alive"),
];

/// Returns the known names that `name` may stand for, such as `node_timeout` and `connect_timeout`
/// for `timeout`.
pub(super) fn related_names(
    name: &str,
    known: impl Iterator<Item = &'static str>,
) -> Vec<&'static str> {
    let name = name.to_ascii_lowercase();
    if let Some((_, meant)) = SYNONYMS.iter().find(|(words, _)| words.contains(&&*name)) {
        return vec![meant];
    }
    let has_all_words = |known: &&str| words(&name).all(|word| words(known).any(|own| own == word));
    let related: Vec<_> = known.filter(has_all_words).collect();
    if related.len() > RELATED_MAX {
        return Vec::new();
    }
    related
}

fn words(name: &str) -> impl Iterator<Item = &str> {
    name.split(['_', '-', '.'])
}

/// Returns the known name that was probably meant: the closest one, if at most a third of its
/// letters differ.
pub(super) fn closest_name(
    name: &str,
    known: impl Iterator<Item = &'static str>,
) -> Option<&'static str> {
    // Skip long names: they resemble no known name, and the comparison takes quadratic time.
    const COMPARED_BYTES_MAX: usize = 64;
    if name.len() > COMPARED_BYTES_MAX {
        return None;
    }
    let name = name.to_ascii_lowercase();
    let known = known.map(|known| (strsim::damerau_levenshtein(&name, known), known));
    let (distance, nearest) = known.min_by_key(|(distance, _)| *distance)?;
    (distance <= nearest.len().div_ceil(3)).then_some(nearest)
}

#[cfg(test)]
mod tests {
    use crate::Redlock;

    #[test]
    fn a_near_miss_gets_a_suggestion() {
        for (name, expected) in [
            (
                "drift",
                "; did you mean clock_drift_factor or clock_drift_floor?",
            ),
            ("drift-factor", "; did you mean clock_drift_factor?"),
            ("timeout", "; did you mean node_timeout or connect_timeout?"),
            ("Retries", "; did you mean retry.attempts?"),
            ("prefix", "; did you mean key_prefix?"),
            ("max", ""),
            ("colour", ""),
            ("", ""),
        ] {
            let builder = Redlock::builder().nodes(["redis://a"]);
            let errors = builder.flag("--set", name, "1").settings().unwrap_err();
            let message = errors[0].reason().to_string();
            assert_eq!(message, format!("{name}: no such setting{expected}"));
        }
    }
}
