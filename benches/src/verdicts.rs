//! The measured figures and their bars.

use std::fmt::Display;

use redlock_quorum::testing::history::Verdict;

use crate::Bound;

/// The report: prints each line, and counts missed bars.
#[derive(Default)]
pub struct Report {
    missed: usize,
}

impl Report {
    /// Begins a section.
    pub fn heading(text: &impl Display) {
        println!("\n{text}");
    }

    /// Prints a figure without a bar.
    pub fn note(what: &str, value: &impl Display) {
        println!("  {what:<58} {value:>14}");
    }

    /// Prints a figure beside its bar.
    pub fn figure(&mut self, what: &str, value: f64, unit: &str, bar: Bound) {
        let text = format!("{value:.2} {unit}");
        let mark = self.mark(bar.is_met(value));
        println!("  {what:<58} {text:>14}   {bar:.2} {unit}: {mark}");
    }

    /// Prints what the history checker says.
    pub fn verdict(&mut self, verdict: &Verdict) {
        let mark = self.mark(verdict.is_ok());
        println!("  {:<58} {mark}", verdict.to_string());
    }

    /// Prints whether something holds that has to.
    pub fn holds(&mut self, what: &str, holds: bool) {
        let mark = self.mark(holds);
        println!("  {what:<58} {mark}");
    }

    /// Whether no bar was missed.
    #[must_use]
    pub fn passes(&self) -> bool {
        self.missed == 0
    }

    fn mark(&mut self, met: bool) -> &'static str {
        self.missed += usize::from(!met);
        if met { "ok" } else { "MISSED" }
    }
}
