//! The marks of violations in the timeline, which differ from all else in shape and in brightness.
//!
//! A run can have hundreds of violations, so the style sheet shows the details of only one: the
//! violation that a link has selected, or else the first.

use std::collections::HashSet;
use std::ops::Range;

use redlock_console::output::escaped;
use redlock_console::picture::tooltip;
use redlock_testing::history::Section;

use super::super::findings::{Finding, Findings, client_named, describe_hold, format_time};
use super::super::time_axis::WIDTH;
use super::{SECTION_SPACE, TOP, Timeline, client_lane_height_and_spacing, rect_attributes};

/// The distance from the centre of a mark to its corners.
const MARK_RADIUS: f64 = 4.5;
/// The distance between the line of a violation and its caption.
const CAPTION_OFFSET: f64 = 6.0;

/// The SVG pattern of an overlap. Its stripes cross those of a pause.
pub(super) const HATCHING: &str = "<pattern id=\"hatching\" width=\"5\" height=\"5\" patternUnits=\"userSpaceOnUse\" \
     patternTransform=\"rotate(-45)\"><rect class=\"paper\" width=\"5\" height=\"5\"/><rect \
     class=\"ink\" width=\"1.5\" height=\"5\"/></pattern>";

impl Timeline<'_> {
    /// Draws in layers, so that no hold covers a mark or takes its tooltip.
    pub(super) fn draw_violations(&mut self, findings: &Findings) {
        let all: Vec<&Finding> = findings.failing.iter().chain(&findings.excused).collect();
        for finding in &all {
            self.draw_overlap(finding);
        }
        let mut drawn = HashSet::new();
        for hold in all.iter().flat_map(|finding| &finding.holds) {
            if drawn.insert(hold) {
                let title = describe_hold(self.data, hold);
                let shape = self.rect_in_lane("hold", hold, &hold.window());
                self.picture.add("rect", shape, &tooltip(&title));
            }
        }
        for finding in &all {
            self.draw_mark(finding);
        }
        for (index, finding) in all.iter().enumerate() {
            let class = if index == 0 {
                "details first"
            } else {
                "details"
            };
            let details = self.render_details(finding);
            self.picture
                .add("g", format!("class=\"{class}\""), &details);
        }
    }

    fn draw_overlap(&mut self, finding: &Finding) {
        let Some(period) = &finding.overlap else {
            return;
        };
        for hold in &finding.holds {
            let shape = self.rect_in_lane("overlap", hold, period);
            self.picture.add("rect", shape, "");
        }
        self.legend.handle_drawn("overlap");
    }

    /// Draws a diamond in the lane of the client. A stall of the service has its frame instead.
    fn draw_mark(&mut self, finding: &Finding) {
        let Some(client) = finding.client else {
            return;
        };
        let x = self.scale.x(finding.at);
        let top = self.lane_top(client) + self.lane_height() / 2.0 - MARK_RADIUS;
        let r = MARK_RADIUS;
        let path = format!("class=\"violation\" d=\"M{x:.1} {top:.1}l{r} {r}l-{r} {r}l-{r}-{r}z\"");
        let title = format!("{}: {}", format_time(self.data, finding.at), finding.text);
        self.picture.add("path", path, &tooltip(&title));
        self.legend.handle_drawn("violation");
    }

    /// Renders a line through all lanes, which is the target of the finding's link, a frame around
    /// each hold, and a caption.
    fn render_details(&self, finding: &Finding) -> String {
        let x = self.scale.x(finding.at);
        let id = &finding.id;
        let mut svg = format!("<path id=\"{id}\" d=\"M{x:.1} {TOP}V{:.1}\"/>", self.y);
        for hold in &finding.holds {
            svg += &format!(
                "<rect {}/>",
                self.rect_in_lane("frame", hold, &hold.window())
            );
        }
        let mut title = format!("{}: {}", format_time(self.data, finding.at), finding.kind);
        if let Some(hold) = finding.holds.first() {
            title += &format!(" on {}", hold.resource);
        }
        svg + &render_caption(x, self.clients_top - SECTION_SPACE / 4.0, &title)
    }

    /// Returns the attributes of a rectangle that covers `period` in the lane of a hold's client.
    fn rect_in_lane(&self, class: &str, hold: &Section, period: &Range<u64>) -> String {
        let (x, width) = self.x_and_width(period.start, period.end);
        rect_attributes(class, x, self.lane_top_of(hold), width, self.lane_height())
    }

    fn lane_top_of(&self, hold: &Section) -> f64 {
        // Only the built-in clients have holds in the history.
        self.lane_top(client_named(&hold.client, self.data.log).unwrap_or_default())
    }

    fn lane_top(&self, client: usize) -> f64 {
        let [height, space] = client_lane_height_and_spacing(self.data.log.clients.len());
        self.clients_top + client as f64 * (height + space)
    }

    fn lane_height(&self) -> f64 {
        let [height, _] = client_lane_height_and_spacing(self.data.log.clients.len());
        height
    }
}

/// Renders a text beside the line at `x`, on the side that has more space.
fn render_caption(x: f64, y: f64, text: &str) -> String {
    let (anchor, x) = if x < WIDTH / 2.0 {
        ("start", x + CAPTION_OFFSET)
    } else {
        ("end", x - CAPTION_OFFSET)
    };
    let text = escaped(text);
    format!("<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\">{text}</text>")
}
