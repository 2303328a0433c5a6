//! The lanes of the service's instances in the timeline. Each lane has a row for each of the most
//! important locks, and another for its readers. An arrow leads from a lock that expired under a
//! fault to the next conflicting hold.

use std::collections::{BTreeMap, BTreeSet};

use redlock_console::picture::tooltip;

use super::super::service::describe_fault;
use super::super::time_axis::{COLUMNS, LEFT, RIGHT};
use super::super::{ReportData, damage, takeovers};
use super::{LABEL_MAX, ROUTE_STRIP_HEIGHT, Timeline, legend, rect_attributes};
use crate::chaos::service::hold::ObservedHold;

/// The usual limit of rows in a lane. With more locks, the last row shows all remaining ones.
const ROWS_USUAL: usize = 4;
/// The limit of rows if the locks of suspected takeovers need more. Each row has a colour of its own.
const ROWS_MAX: usize = 8;
const ROW_HEIGHT: f64 = 9.0;
const ROW_SPACING: f64 = 3.0;
/// The space above the rows, for the numbers of the faults.
const HEADER_HEIGHT: f64 = 13.0;
const SPACE_BELOW: f64 = 6.0;

/// The locks that the rows of each lane show.
pub(super) struct LockRows {
    /// The labels of the holds that have a row of their own.
    named: Vec<String>,
    has_others: bool,
}

impl LockRows {
    /// Chooses the locks of suspected takeovers, then those that were hit most often, and then those
    /// that were held most often.
    pub(super) fn of(data: ReportData<'_>) -> Self {
        let mut counts: BTreeMap<String, (usize, usize)> = BTreeMap::new();
        for (hit, _) in data.log.numbered_hits() {
            counts.entry(hit.hold.label()).or_default().0 += 1;
        }
        for hold in data.log.service.locks.holds() {
            counts.entry(hold.label()).or_default().1 += 1;
        }
        let mut named: Vec<String> = counts.keys().cloned().collect();
        let suspects = takeovers::suspected_holds(data.log).map(ObservedHold::label);
        let suspects = BTreeSet::from_iter(suspects);
        let rows = (suspects.len() + 1).clamp(ROWS_USUAL, ROWS_MAX);
        let has_others = named.len() > rows;
        if has_others {
            named.sort_by_key(|lock| std::cmp::Reverse((suspects.contains(lock), counts[lock])));
            named.truncate(rows - 1);
        }
        Self { named, has_others }
    }

    /// Returns the CSS class and the meaning of each row.
    fn meanings(&self) -> Vec<(String, String)> {
        let others = self.has_others.then_some("other locks");
        let rows = self
            .named
            .iter()
            .map(String::as_str)
            .chain(others)
            .enumerate();
        rows.map(|(row, lock)| (format!("lock{row}"), format!("holding {lock}")))
            .collect()
    }

    fn count(&self) -> usize {
        (self.named.len() + usize::from(self.has_others)).max(1)
    }

    fn row_of(&self, hold: &ObservedHold) -> usize {
        let label = hold.label();
        let own = self.named.iter().position(|named| *named == label);
        own.unwrap_or(self.named.len())
    }

    fn lane_height(&self) -> f64 {
        row_top(self.count()) + ROUTE_STRIP_HEIGHT
    }

    /// Returns the height of the lanes of this many instances.
    pub(super) fn total_height(&self, instances: usize) -> f64 {
        instances as f64 * (self.lane_height() + SPACE_BELOW)
    }
}

/// Returns the distance of a row from the top of its lane.
fn row_top(row: usize) -> f64 {
    HEADER_HEIGHT + row as f64 * (ROW_HEIGHT + ROW_SPACING)
}

impl Timeline<'_> {
    pub(super) fn draw_instance_lanes(&mut self, rows: &LockRows) {
        let top = self.y;
        for instance in 0..self.data.log.service.instances.len() {
            self.draw_instance_lane(instance, rows);
            self.y += rows.total_height(1);
        }
        self.draw_hits(top, rows);
        self.draw_fault_numbers(top, rows);
        self.draw_stalls(top);
        self.draw_damage_times(top);
        let meanings = rows.meanings();
        let locks = meanings.iter().map(|(class, text)| (&**class, &**text));
        let entries: Vec<_> = locks.chain(legend::INSTANCES).collect();
        self.legend.add_line("Instances", &entries);
    }

    /// Frames each stall across the lanes of all instances.
    fn draw_stalls(&mut self, top: f64) {
        for stall in &self.data.judgement.stalls {
            let (x, width) = self.x_and_width(stall.period.start, stall.period.end);
            let frame = rect_attributes("stall", x, top, width, self.y - top - SPACE_BELOW);
            self.picture.add("rect", frame, &tooltip(&stall.text));
            self.legend.handle_drawn("stall");
        }
    }

    /// Draws a line across the lanes of all instances at each time that a failed check names.
    fn draw_damage_times(&mut self, top: f64) {
        for time in damage::find_times(self.data.log) {
            let x = self.scale.x(*time.start());
            let flag = format!("M{:.1} {:.1}h7l-3.5 6z", x - 3.5, top - 6.0);
            let path = format!(
                "class=\"damage\" d=\"{flag}M{x:.1} {top:.1}V{:.1}\"",
                self.y
            );
            let title = format!("the check names {}", self.data.format_moment(*time.start()));
            self.picture.add("path", path, &tooltip(&title));
            self.legend.handle_drawn("mark damage");
        }
    }

    fn draw_instance_lane(&mut self, instance: usize, rows: &LockRows) {
        let log = self.data.log;
        let height = rows.lane_height();
        let name = &log.service.instances[instance].name;
        // The names of containers differ at their ends. The lane's tooltip has the whole name.
        match name.char_indices().nth_back(LABEL_MAX - 3) {
            Some((cut @ 1.., _)) => self.draw_lane_label(&format!("…{}", &name[cut..]), height),
            Some(_) | None => self.draw_lane_label(name, height),
        }
        self.draw_rect("lane", LEFT, RIGHT - LEFT, height, name);
        self.draw_client_faults(log.clients.len() + instance, height);
        let mut columns = vec![vec![0.0; COLUMNS]; rows.count()];
        let holds = log.service.locks.holds().iter();
        for hold in holds.filter(|hold| hold.instance == instance) {
            let row = &mut columns[rows.row_of(hold)];
            self.scale.add_period_to_columns(row, hold.from, hold.until);
        }
        for (row, shares) in columns.iter().enumerate() {
            self.draw_shaded_columns(&format!("lock{row}"), shares, row_top(row), ROW_HEIGHT);
        }
        if let Some(exited_at) = log.service.instances[instance].exited_at {
            self.draw_instant_marker("lost", exited_at, height, "exited on its own");
        }
        for crash in log.service.crashes_of(instance) {
            let text = format!("exited with code {}, and was restarted", crash.code);
            self.draw_instant_marker("lost", crash.at, height, &text);
        }
    }

    /// Numbers the faults that hit a holder.
    fn draw_fault_numbers(&mut self, top: f64, rows: &LockRows) {
        let data = self.data;
        for (hit, number) in data.log.hits().zip(1..) {
            let x = self.scale.x(hit.fault.began_at()) + 2.0;
            let y = top + rows.total_height(hit.hold.instance) + 10.0;
            let place = format!("class=\"number\" x=\"{x:.1}\" y=\"{y:.1}\"");
            self.picture.add("text", place, &number.to_string());
        }
    }

    /// Frames the holds that a fault has hit, and draws the arrows to their successors.
    fn draw_hits(&mut self, top: f64, rows: &LockRows) {
        let data = self.data;
        for (hit, _) in data.log.numbered_hits() {
            let title = tooltip(&describe_fault(data, hit.fault, &[hit]));
            let row = rows.row_of(hit.hold);
            let lane_top = top + rows.total_height(hit.hold.instance);
            let (x, width) = self.x_and_width(hit.hold.from, hit.hold.until);
            let class = format!("hit lock{row}");
            let frame = rect_attributes(&class, x, lane_top + row_top(row), width, ROW_HEIGHT);
            self.picture.add("rect", frame, &title);
            let Some(next) = hit.successor else { continue };
            let middle = |hold: &ObservedHold| {
                let row = row_top(rows.row_of(hold));
                top + rows.total_height(hold.instance) + row + ROW_HEIGHT / 2.0
            };
            let from = middle(hit.hold);
            let back = (from - middle(next)).signum();
            let to = middle(next) + back * ROW_HEIGHT / 2.0;
            let start = self.scale.x(hit.hold.until);
            let x = self.scale.x(next.from);
            let head = back * 5.0;
            let path = format!(
                "M{start:.1} {from:.1}H{x:.1}V{to:.1}m-3 {head}l3 {}l3 {head}",
                -head
            );
            self.picture
                .add("path", format!("class=\"successor\" d=\"{path}\""), &title);
            self.legend.handle_drawn("successor");
        }
    }
}
