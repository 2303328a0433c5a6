//! The server versions that can be simulated, and the differences in their behaviour.

/// The server software and version to simulate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// Redis 6.2.
    Redis6,
    /// Redis 7.0.
    Redis7,
    /// Redis 8.0.
    Redis8,
    /// Redis 8.6.
    Redis86,
    /// Valkey 8.1.
    Valkey8,
    /// Valkey 9.2, which according to its manual refuses `SCRIPT LOAD` while memory is full.
    Valkey92,
    /// Kvrocks 2.14. Its `INFO` lacks most facts, its `SET NX` overwrites a key of another type, its
    /// type errors have the code `ERR`, and it still reports the TTL of an emptied set or hash. As
    /// on Dragonfly, a script may access only the keys that it declares.
    Kvrocks,
}

impl Version {
    /// Returns the simulated version that is closest to a real server, given that server's `INFO`
    /// output.
    #[must_use]
    pub fn of_info(info: &str) -> Self {
        let field = |name: &str| {
            info.lines()
                .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
        };
        if field("kvrocks_version").is_some() {
            return Self::Kvrocks;
        }
        if let Some(version) = field("valkey_version") {
            let numbers = version.split('.').map(|part| part.parse().unwrap_or(0_u32));
            return if numbers.lt([9, 2]) {
                Self::Valkey8
            } else {
                Self::Valkey92
            };
        }
        match field("redis_version").unwrap_or_default() {
            version if version.starts_with("6.") => Self::Redis6,
            version if version.starts_with("7.0") => Self::Redis7,
            version if version.starts_with("7.") || version.starts_with("8.0") => Self::Redis8,
            _ => Self::Redis86,
        }
    }

    /// Whether the server behaves like Redis 7.2 or later, where a client that publishes to itself
    /// receives the reply before the message.
    pub(crate) fn is_at_least_7_2(self) -> bool {
        match self {
            Self::Redis6 | Self::Redis7 | Self::Kvrocks => false,
            Self::Redis8 | Self::Redis86 | Self::Valkey8 | Self::Valkey92 => true,
        }
    }

    /// Whether the server is Redis 8.6, which refuses `SUBSCRIBE` while memory is full.
    pub(crate) fn is_8_6(self) -> bool {
        self == Self::Redis86
    }
}
