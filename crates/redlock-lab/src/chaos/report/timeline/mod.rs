//! The timeline of the HTML report: one lane for each instance of the service, each node and each
//! client, on a common time axis.

mod instances;
mod legend;
mod violations;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::Duration;

use redlock_console::clock::nanos;
use redlock_console::output::escaped;
use redlock_console::picture::{Picture, tooltip};
use redlock_testing::{Clients, FaultDuration, Link, Nemesis};

use self::instances::LockRows;
use self::legend::Legend;
use super::ReportData;
use super::findings::Findings;
use super::time_axis::{COLUMNS, LEFT, RIGHT, TimeAxis, WIDTH, format_compact, scrollable};
use crate::chaos::event::resource_name;
use crate::chaos::plan::FaultAction;
use crate::chaos::run_log::{AppliedFault, RunLog};
use crate::chaos::scenario::ClientFault;

const TOP: f64 = 22.0;
/// The height of the second line of tick labels, which has the times in UTC.
const UTC_LINE_HEIGHT: f64 = 16.0;
/// The width of such a label.
const UTC_LABEL_WIDTH: f64 = 80.0;
const NODE_LANE_HEIGHT: f64 = 16.0;
const LANE_SPACING: f64 = 4.0;
const SECTION_SPACE: f64 = 14.0;
const GAP_STRIP_HEIGHT: f64 = 10.0;
/// The number of colour shades in a client's lane. The shade of a column (a slice of time) shows
/// for how much of that time the client was holding or waiting.
const SHADE_LEVELS: usize = 4;

/// The number of characters that fit into the label to the left of a lane.
const LABEL_MAX: usize = 15;
/// The width that is available to such a label.
const LABEL_WIDTH: f64 = LEFT - 8.0;
/// The height of the strip at the bottom of a client's lane that shows network faults between the
/// client and the nodes.
const ROUTE_STRIP_HEIGHT: f64 = 3.0;

/// Returns the height of a client's lane and the spacing below it. Lanes are taller when there are
/// fewer clients.
fn client_lane_height_and_spacing(clients: usize) -> [f64; 2] {
    match clients {
        0..=8 => [16.0, LANE_SPACING],
        9..=16 => [12.0, LANE_SPACING],
        _ => [8.0, 2.0],
    }
}

/// Renders the legend, followed by the timeline.
pub(super) fn render(data: ReportData<'_>, findings: &Findings) -> String {
    let scale = TimeAxis::new(data.log.began_at, data.log.ended_at);
    let nodes = data.run.scenario.nodes.len();
    let clients = data.log.clients.len();
    let [lane, space] = client_lane_height_and_spacing(clients);
    let rows = LockRows::of(data);
    let instances = rows.total_height(data.log.service.instances.len());
    let has_service = !data.log.service.instances.is_empty();
    let top = if has_service {
        TOP + UTC_LINE_HEIGHT
    } else {
        TOP
    };
    let above = top + instances + GAP_STRIP_HEIGHT + 2.0 * SECTION_SPACE - LANE_SPACING
        + nodes as f64 * (NODE_LANE_HEIGHT + LANE_SPACING);
    let height = above + clients as f64 * (lane + space) + 6.0;
    let mut picture = Picture::default();
    picture.add("defs", "", &[STRIPES, violations::HATCHING].concat());
    draw_time_axis(&mut picture, scale, height - 4.0);
    let mut timeline = Timeline {
        data,
        scale,
        picture,
        legend: Legend::default(),
        y: TOP,
        clients_top: above,
    };
    if has_service {
        timeline.draw_utc_ticks();
    }
    timeline.draw_instance_lanes(&rows);
    timeline.draw_availability_gaps();
    for node in 0..nodes {
        timeline.draw_node_lane(node);
    }
    timeline.legend.add_line("Nodes", &legend::NODES);
    timeline.y = above;
    for client in 0..clients {
        timeline.draw_client_lane(client);
    }
    timeline.draw_violations(findings);
    timeline.legend.add_line("Clients", &legend::CLIENTS);
    let label = "Timeline of nodes and clients";
    let picture = timeline
        .picture
        .end_in_page("timeline", WIDTH, height, label);
    timeline.legend.into_html() + &scrollable(&picture)
}

/// An SVG stripe pattern that makes states distinguishable without colour.
const STRIPES: &str = "<pattern id=\"stripes\" width=\"5\" height=\"5\" patternUnits=\"userSpaceOnUse\" \
                       patternTransform=\"rotate(45)\"><rect class=\"stripe\" width=\"2\" height=\"5\"/></pattern>";

/// Draws the tick labels of the time axis, and its grid lines down to `bottom`.
pub(super) fn draw_time_axis(picture: &mut Picture, scale: TimeAxis, bottom: f64) {
    for (x, seconds) in scale.ticks() {
        let line = format!("class=\"grid\" d=\"M{x:.1} {TOP}V{bottom:.1}\"");
        picture.add("path", line, "");
        let place = format!("class=\"tick\" x=\"{x:.1}\" y=\"13\"");
        picture.add("text", place, &format!("{} s", format_compact(seconds)));
    }
}

struct Timeline<'a> {
    data: ReportData<'a>,
    scale: TimeAxis,
    picture: Picture,
    legend: Legend,
    y: f64,
    /// The y coordinate of the first client's lane.
    clients_top: f64,
}

/// A period in which a client's network routes to some nodes were cut or degraded.
struct RouteFault {
    from: u64,
    until: u64,
    what: String,
    class: &'static str,
    nodes: BTreeSet<String>,
}

impl Timeline<'_> {
    /// Labels the ticks with their times in UTC, for comparison with the service's own timestamps.
    fn draw_utc_ticks(&mut self) {
        let ticks = self.scale.ticks();
        for (x, seconds) in ticks.filter(|(x, _)| x + UTC_LABEL_WIDTH / 2.0 <= WIDTH) {
            let time = self.data.log.began_at + nanos(Duration::from_secs_f64(seconds));
            let place = format!("class=\"tick utc\" x=\"{x:.1}\" y=\"{:.1}\"", self.y + 6.0);
            self.picture
                .add("text", place, &self.data.time_of_day(time));
        }
        let place = format!("x=\"0\" y=\"{:.1}\"", self.y + 6.0);
        self.picture.add("text", place, "UTC");
        self.y += UTC_LINE_HEIGHT;
    }

    /// Draws the strip that marks the periods in which a wanted lock could not be acquired.
    fn draw_availability_gaps(&mut self) {
        let data = self.data;
        // Beside a service, the label must not suggest that the strip describes the service.
        let label = match data.log.service.instances.len() {
            0 => "unavailable",
            _ => "client gaps",
        };
        self.draw_lane_label(label, GAP_STRIP_HEIGHT);
        self.draw_rect("lane", LEFT, RIGHT - LEFT, GAP_STRIP_HEIGHT, "");
        for gap in &data.judgement.availability.gaps {
            let title = format!(
                "no built-in client held {} for {:.2} s, starting at {:.1} s, although clients were \
                 waiting for it",
                resource_name(gap.resource),
                gap.length().as_secs_f64(),
                data.seconds_since_start(gap.from)
            );
            self.draw_period("gap", gap.from, gap.until, GAP_STRIP_HEIGHT, &title);
        }
        for standstill in data
            .log
            .standstills
            .within(&(data.log.began_at..data.log.ended_at))
        {
            let length = Duration::from_nanos(standstill.end - standstill.start);
            let title = format!("the tool got no CPU for {:.2} s", length.as_secs_f64());
            self.draw_period(
                "paused",
                standstill.start,
                standstill.end,
                GAP_STRIP_HEIGHT,
                &title,
            );
        }
        self.y += GAP_STRIP_HEIGHT + SECTION_SPACE;
    }

    fn draw_node_lane(&mut self, node: usize) {
        let data = self.data;
        let name = &data.run.scenario.nodes[node];
        // A name that is too long for the margin is shown only in the lane's tooltip.
        let label = if name.chars().count() <= LABEL_MAX {
            name.clone()
        } else {
            format!("node {node}")
        };
        self.draw_lane_label(&label, NODE_LANE_HEIGHT);
        self.draw_rect("lane up", LEFT, RIGHT - LEFT, NODE_LANE_HEIGHT, name);
        self.legend.handle_drawn("up");
        for (from, until) in quarantine_periods(data.log, node) {
            let title = "in quarantine: the node may have lost locks that it granted";
            self.draw_period("quarantined", from, until, NODE_LANE_HEIGHT, title);
        }
        for applied in &data.log.faults {
            let nemesis = match &applied.action {
                FaultAction::Node {
                    node: victim,
                    nemesis,
                } if *victim == node => nemesis,
                FaultAction::Command { node: victim, .. }
                    if victim.is_none_or(|one| one == node) =>
                {
                    let title = data.log.describe_fault(&applied.action, applied.name);
                    let until = self.fault_end(applied);
                    self.draw_period("command", applied.at, until, NODE_LANE_HEIGHT, &title);
                    continue;
                }
                FaultAction::Node { .. }
                | FaultAction::Client { .. }
                | FaultAction::Command { .. } => continue,
            };
            let title = format!(
                "{} ({}) at {:.1} s",
                data.log.describe_nemesis(nemesis),
                applied.name,
                data.seconds_since_start(applied.applied_at)
            );
            match nemesis.span() {
                FaultDuration::Momentary => {
                    self.draw_instant_marker(
                        fault_css_class(nemesis),
                        applied.applied_at,
                        NODE_LANE_HEIGHT,
                        &title,
                    );
                }
                FaultDuration::Lasting => {
                    let until = self.fault_end(applied);
                    let title = format!(
                        "{title}, healed at {:.1} s",
                        data.seconds_since_start(until)
                    );
                    self.draw_period(
                        fault_css_class(nemesis),
                        applied.applied_at,
                        until,
                        NODE_LANE_HEIGHT,
                        &title,
                    );
                }
            }
        }
        self.y += NODE_LANE_HEIGHT + LANE_SPACING;
    }

    fn draw_client_lane(&mut self, client: usize) {
        let data = self.data;
        let log = &data.log.clients[client];
        let clients = data.log.clients.len();
        let [height, space] = client_lane_height_and_spacing(clients);
        // With narrow lanes, label only every second one, or the labels would overlap.
        if clients <= 16 || client.is_multiple_of(2) {
            self.draw_lane_label(&format!("client {client}"), height);
        }
        self.draw_rect("lane", LEFT, RIGHT - LEFT, height, "");
        // Holds and waits are aggregated per column, because there are thousands of short ones.
        let mut waiting = vec![0.0; COLUMNS];
        let mut holding = vec![0.0; COLUMNS];
        for hold in &log.holds {
            self.scale
                .add_period_to_columns(&mut waiting, hold.requested_at, hold.acquired_at);
            self.scale.add_period_to_columns(
                &mut holding,
                hold.acquired_at,
                log.hold_end_or_kill_time(hold),
            );
        }
        for wait in &log.waits {
            self.scale
                .add_period_to_columns(&mut waiting, wait.from, wait.until);
        }
        self.draw_shaded_columns("waiting", &waiting, height / 2.0 - 1.5, 3.0);
        self.draw_shaded_columns("holding", &holding, 0.0, height);
        self.draw_client_faults(client, height);
        for (at, why) in log.losses_since(data.log.began_at) {
            let title = format!("lost at {:.1} s: {why}", data.seconds_since_start(at));
            self.draw_instant_marker("lost", at, height, &title);
        }
        self.y += height + space;
    }

    /// Draws the faults of a client or of an instance into its lane.
    fn draw_client_faults(&mut self, client: usize, height: f64) {
        let data = self.data;
        for applied in &data.log.faults {
            let fault = match applied.action {
                FaultAction::Client {
                    client: victim,
                    fault,
                } if victim == client => fault,
                FaultAction::Client { .. }
                | FaultAction::Node { .. }
                | FaultAction::Command { .. } => continue,
            };
            let class = match fault {
                ClientFault::Pause => "paused",
                ClientFault::Kill => "down",
                ClientFault::Cut => "cut",
            };
            let until = self.fault_end(applied);
            let [from, back] =
                [applied.began_at(), until].map(|time| data.seconds_since_start(time));
            let title = format!("{} at {from:.1} s, back at {back:.1} s", fault.participle());
            self.draw_period(class, applied.began_at(), until, height, &title);
        }
        self.y += height - ROUTE_STRIP_HEIGHT;
        for route in self.route_faults(client) {
            let nodes: Vec<String> = route.nodes.into_iter().collect();
            let title = format!(
                "connection to {}: {} at {:.1} s, healed at {:.1} s",
                nodes.join(", "),
                route.what,
                data.seconds_since_start(route.from),
                data.seconds_since_start(route.until)
            );
            self.draw_period(
                &format!("way {}", route.class),
                route.from,
                route.until,
                ROUTE_STRIP_HEIGHT,
                &title,
            );
        }
        self.y -= height - ROUTE_STRIP_HEIGHT;
    }

    /// Returns the network faults between one client and the nodes. Faults of the same kind that
    /// overlap in time are merged.
    fn route_faults(&self, client: usize) -> Vec<RouteFault> {
        let mut ways: Vec<RouteFault> = Vec::new();
        for applied in &self.data.log.faults {
            let FaultAction::Node {
                node,
                nemesis: Nemesis::Link { from, link },
            } = &applied.action
            else {
                continue;
            };
            if *from != Clients::One(client) {
                continue;
            }
            let what = format!("{link} ({})", applied.name);
            let until = self.fault_end(applied);
            let meets = |route: &RouteFault| applied.at <= route.until && route.from <= until;
            let known = ways
                .iter()
                .position(|route| route.what == what && meets(route));
            let known = known.unwrap_or_else(|| {
                ways.push(RouteFault {
                    from: applied.at,
                    until,
                    what,
                    class: link_css_class(link),
                    nodes: BTreeSet::new(),
                });
                ways.len() - 1
            });
            let route = &mut ways[known];
            route.from = route.from.min(applied.at);
            route.until = route.until.max(until);
            route.nodes.insert(self.data.log.node_name(*node));
        }
        ways
    }

    fn fault_end(&self, applied: &AppliedFault) -> u64 {
        applied.healed_at.unwrap_or(self.data.log.ended_at)
    }

    fn draw_lane_label(&mut self, text: &str, height: f64) {
        let y = self.y + height / 2.0 + 3.5;
        draw_label(&mut self.picture, y, text);
    }

    fn draw_rect(&mut self, class: &str, x: f64, width: f64, height: f64, title: &str) {
        let frame = rect_attributes(class, x, self.y, width, height);
        self.picture.add("rect", frame, &tooltip(title));
    }

    /// Returns the x coordinate and width of a period. The width has a minimum, so that short
    /// periods stay visible.
    fn x_and_width(&self, from: u64, until: u64) -> (f64, f64) {
        let x = self.scale.x(from);
        (x, (self.scale.x(until) - x).max(1.5))
    }

    fn draw_period(&mut self, class: &str, from: u64, until: u64, height: f64, title: &str) {
        let (x, width) = self.x_and_width(from, until);
        self.draw_rect(class, x, width, height, title);
        self.legend.handle_drawn(class);
        if class == "paused" {
            self.draw_rect("striped", x, width, height, title);
        }
    }

    fn draw_instant_marker(&mut self, class: &str, at: u64, height: f64, title: &str) {
        let x = self.scale.x(at);
        let top = self.y - 2.0;
        let bottom = self.y + height + 2.0;
        let flag = format!("M{:.1} {top:.1}h5l-2.5 4.5z", x - 2.5);
        let path = format!("class=\"mark {class}\" d=\"{flag}M{x:.1} {top:.1}V{bottom:.1}\"");
        self.picture.add("path", path, &tooltip(title));
        self.legend.handle_drawn(&format!("mark {class}"));
    }

    /// Draws a row of shaded columns, as one path per shade. One rectangle per column would make
    /// the file megabytes large.
    fn draw_shaded_columns(&mut self, class: &str, shares: &[f64], top: f64, height: f64) {
        let y = self.y + top + height / 2.0;
        let unit = (RIGHT - LEFT) / COLUMNS as f64;
        let place = format!("transform=\"translate({LEFT} {y:.1}) scale({unit} 1)\"");
        let level = |share: &f64| (share.min(1.0) * SHADE_LEVELS as f64).ceil() as usize;
        let mut paths = [const { String::new() }; SHADE_LEVELS + 1];
        let mut column = 0;
        for run in shares.chunk_by(|one, next| level(one) == level(next)) {
            let _ = write!(paths[level(&run[0])], "M{column} 0h{}", run.len());
            column += run.len();
        }
        for (level, path) in paths.iter().enumerate().skip(1) {
            if !path.is_empty() {
                let line_style =
                    format!("class=\"columns {class} l{level}\" stroke-width=\"{height:.1}\"");
                let line = format!("{line_style} {place} d=\"{path}\"");
                self.picture.add("path", line, "");
                self.legend.handle_drawn(class);
            }
        }
    }
}

/// Returns the periods in which any client saw `node` in quarantine. Overlapping periods are
/// merged, because several clients see the same quarantine at about the same time.
fn quarantine_periods(log: &RunLog, node: usize) -> Vec<(u64, u64)> {
    let mut seen = Vec::new();
    for client in &log.clients {
        let changes = client.lost_nodes.iter();
        let ends = changes.clone().skip(1).map(|(at, _)| *at);
        for ((from, lost), until) in changes.zip(ends.chain([log.ended_at])) {
            let mut lost = lost.iter();
            if lost.any(|lost| lost.node == node && lost.is_quarantined()) {
                seen.push((*from, until));
            }
        }
    }
    seen.sort_unstable();
    seen.dedup_by(|later, earlier| {
        let is_same = later.0 <= earlier.1;
        if is_same {
            earlier.1 = earlier.1.max(later.1);
        }
        is_same
    });
    seen
}

/// Returns the CSS class of a fault.
fn fault_css_class(nemesis: &Nemesis) -> &'static str {
    match nemesis {
        Nemesis::Kill { .. } => "down",
        Nemesis::Pause => "paused",
        Nemesis::Cut => "cut",
        Nemesis::Link {
            from: Clients::All,
            link,
        } => link_css_class(link),
        Nemesis::Link { .. } => "link",
        Nemesis::MemoryFull => "memory",
        Nemesis::ClockRate { .. } | Nemesis::ClockStep { .. } => "clock",
        Nemesis::Restart { .. } => "restarted",
        Nemesis::FlushAll => "flushed",
        Nemesis::ScriptFlush | _ => "other",
    }
}

fn link_css_class(link: &Link) -> &'static str {
    match link {
        Link::Cut | Link::Reset => "cut",
        Link::Slow { .. } | Link::Lossy { .. } | Link::Narrow { .. } | Link::Open => "link",
    }
}

/// Draws a label to the left of the time axis. The reader's font is unknown, so the browser is told
/// to fit a label that may be too wide into the margin.
pub(super) fn draw_label(picture: &mut Picture, y: f64, text: &str) {
    let mut place = format!("class=\"label\" x=\"{LABEL_WIDTH:.1}\" y=\"{y:.1}\"");
    if estimate_width(text) > LABEL_WIDTH {
        let _ = write!(
            place,
            " textLength=\"{LABEL_WIDTH}\" lengthAdjust=\"spacingAndGlyphs\""
        );
    }
    picture.add("text", place, &escaped(text));
}

/// Estimates the width of a text generously: in DejaVu Sans, the widest of the page's fonts.
fn estimate_width(text: &str) -> f64 {
    let widths = text.chars().map(|character| match character {
        'm' | 'w' => 11.0,
        'a'..='z' | '0'..='9' | ' ' | '-' | '_' | '.' | ':' => 6.9,
        _ => 11.0,
    });
    widths.sum()
}

/// Formats the attributes of an SVG rectangle.
fn rect_attributes(class: &str, x: f64, y: f64, width: f64, height: f64) -> String {
    format!(
        "class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"{height:.1}\" rx=\"2\""
    )
}
