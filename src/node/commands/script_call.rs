//! One caller's part in the call of a script: a server takes longer to call a script than to run it for one
//! more caller.

use super::scripts::Lua;
use crate::node::connection::{Argument, start};
use crate::types::Resource;

/// What one caller adds to the call of a script. Some scripts serve all callers whose parts go out with one
/// write.
pub(crate) struct Part {
    script: &'static Lua,
    /// The encoded arguments of all sections.
    encoded: Vec<u8>,
    /// The number of arguments in each section, and where it ends.
    sections: [(usize, usize); 3],
    alone: Option<Alone>,
}

/// The arguments of a part, in this order.
#[derive(Clone, Copy)]
enum Section {
    Keys,
    /// The same for all callers of one call.
    Common,
    Own,
}

/// A script that serves a single caller faster. Its arguments are the key, the first of the caller's own, and
/// the rest where that is of use.
struct Alone {
    script: &'static Lua,
    /// Where the first of the caller's own arguments ends.
    first_end: usize,
    takes_rest: bool,
}

impl Part {
    /// `bytes` is about how long the arguments are.
    pub(crate) fn new(script: &'static Lua, bytes: usize) -> Self {
        Self {
            script,
            encoded: Vec::with_capacity(bytes),
            sections: [(0, 0); 3],
            alone: None,
        }
    }

    pub(crate) fn key(self, key: impl Argument) -> Self {
        self.push(Section::Keys, key)
    }

    pub(crate) fn keys_of<'a>(self, keys: impl IntoIterator<Item = &'a Resource>) -> Self {
        keys.into_iter().fold(self, |part, key| part.key(key.key()))
    }

    /// Adds an argument that is the same for all callers who share a call. These come after the keys.
    pub(crate) fn common(self, arg: impl Argument) -> Self {
        self.push(Section::Common, arg)
    }

    /// Adds an argument of this caller. These come last.
    pub(crate) fn arg(self, arg: impl Argument) -> Self {
        self.push(Section::Own, arg)
    }

    fn push(mut self, section: Section, arg: impl Argument) -> Self {
        arg.encode(&mut self.encoded);
        self.sections[section as usize].0 += 1;
        self.sections[section as usize..]
            .iter_mut()
            .for_each(|(_, end)| *end = self.encoded.len());
        self
    }

    /// Calls another script, which is faster, where this caller is the only one. Has one key, and one
    /// argument of its own by now.
    pub(crate) fn alone_by(mut self, script: &'static Lua, takes_rest: bool) -> Self {
        self.alone = Some(Alone {
            script,
            first_end: self.encoded(Section::Own).len(),
            takes_rest,
        });
        self
    }

    /// The script that serves this number of callers.
    pub(crate) fn script(&self, callers: usize) -> &'static Lua {
        match &self.alone {
            Some(alone) if callers == 1 => alone.script,
            Some(_) | None => self.script,
        }
    }

    pub(crate) fn keys(&self) -> usize {
        self.args(Section::Keys)
    }

    /// The key and its owner, encoded, if a server may compare them by a command of its own. Only a script
    /// can do the rest.
    pub(crate) fn key_and_owner(&self) -> Option<[&[u8]; 2]> {
        let alone = self.alone.as_ref().filter(|alone| !alone.takes_rest)?;
        Some([
            self.encoded(Section::Keys),
            &self.encoded(Section::Own)[..alone.first_end],
        ])
    }

    fn args(&self, section: Section) -> usize {
        self.sections[section as usize].0
    }

    /// The encoded arguments of a section.
    fn encoded(&self, section: Section) -> &[u8] {
        let [(_, keys), (_, common), (_, own)] = self.sections;
        &self.encoded[match section {
            Section::Keys => 0..keys,
            Section::Common => keys..common,
            Section::Own => common..own,
        }]
    }

    /// The parts of which this is equal may share a call.
    pub(crate) fn group(&self) -> (&str, &[u8]) {
        (self.script.hash(), self.encoded(Section::Common))
    }

    pub(crate) fn len(&self) -> usize {
        self.encoded.len()
    }
}

/// Appends one call for all parts, which are of one group. `by` is the command, with the hash or the text of
/// the script.
pub(crate) fn push_call<'a>(
    out: &mut Vec<u8>,
    parts: impl Iterator<Item = &'a Part> + Clone,
    by: [&str; 2],
) {
    let Some(first) = parts.clone().next() else {
        return;
    };
    let alone = first
        .alone
        .as_ref()
        .filter(|_| parts.clone().nth(1).is_none());
    let keys: usize = parts.clone().map(Part::keys).sum();
    let own = parts.clone().map(|part| part.args(Section::Own));
    let rest = match alone {
        None => first.args(Section::Common) + own.sum::<usize>(),
        Some(alone) if alone.takes_rest => 3,
        Some(_) => 1,
    };
    start(out, 3 + keys + rest);
    by.iter().for_each(|word| word.encode(out));
    (keys as u64).encode(out);
    parts
        .clone()
        .for_each(|part| out.extend_from_slice(part.encoded(Section::Keys)));
    if let Some(alone) = alone {
        let (own, rest) = first.encoded(Section::Own).split_at(alone.first_end);
        out.extend_from_slice(own);
        if alone.takes_rest {
            [first.encoded(Section::Common), rest]
                .iter()
                .for_each(|part| out.extend_from_slice(part));
        }
        return;
    }
    out.extend_from_slice(first.encoded(Section::Common));
    parts.for_each(|part| out.extend_from_slice(part.encoded(Section::Own)));
}
