//! Short constructors for the tests of this crate and of the library. They panic on bad input.

#![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]

pub mod maintenance;

use crate::types::{Claim, KeyPrefix, Resource};
use crate::{Quorum, QuorumSize};

impl Quorum {
    pub fn majority(nodes: usize) -> Self {
        Self::new(nodes, QuorumSize::Majority).unwrap()
    }
}

impl Resource {
    pub fn named(name: &str) -> Self {
        Self::parse(&KeyPrefix::default(), name).unwrap()
    }
}

impl Claim {
    pub fn mutex(name: &str) -> Self {
        Self::Exclusive {
            key: Resource::named(name),
        }
    }

    pub fn reader(name: &str) -> Self {
        Self::Shared {
            key: Resource::named(name),
        }
    }
}
