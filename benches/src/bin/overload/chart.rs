//! The SVG chart, with one panel for the overload and one for the pause.

use redlock_console::picture::{Anchor, Picture};

use crate::{LOADS, PAUSE, PAUSE_RUN_SECONDS, Results};

const WIDTH: f64 = 820.0;
const HEIGHT: f64 = 380.0;
const PANEL_WIDTH: f64 = 330.0;
const TOP: f64 = 65.0;
const BOTTOM: f64 = 300.0;
/// The highest value of the vertical axes, and the distance between their ticks.
const Y_MAX: f64 = 1.5;
const Y_STEP: f64 = 0.25;

/// A panel, whose horizontal axis runs from zero to `x_max`.
struct Panel {
    left: f64,
    x_max: f64,
}

const OVERLOAD_PANEL: Panel = Panel {
    left: 65.0,
    x_max: LOADS[LOADS.len() - 1],
};
const PAUSE_PANEL: Panel = Panel {
    left: 470.0,
    x_max: PAUSE_RUN_SECONDS as f64,
};

pub(crate) fn draw(results: &[Results]) -> String {
    let title = "Locks served, as a share of each lock's own capacity (higher is better)";
    let mut picture = Picture::new(WIDTH, HEIGHT, OVERLOAD_PANEL.left, title);
    let [from, to] = PAUSE.map(|second| PAUSE_PANEL.x(second.into()));
    picture.area(&format!("M{from} {TOP}H{to}V{BOTTOM}H{from}Z"), "#eee");
    picture.text(
        from.midpoint(to),
        TOP + 16.0,
        Anchor::Middle,
        "#000",
        "pause",
    );
    OVERLOAD_PANEL.draw_axes(
        &mut picture,
        "Overload: served within 2 s",
        "Locks requested, as a multiple of the capacity",
    );
    PAUSE_PANEL.draw_axes(
        &mut picture,
        "A pause of the nodes, at a third of the capacity",
        "Seconds",
    );
    let mut legend_x = OVERLOAD_PANEL.left;
    for result in results {
        let (colour, label) = result.side.chart_style();
        let goodput = LOADS.into_iter().zip(result.goodput.iter().copied());
        OVERLOAD_PANEL.draw_line(&mut picture, goodput, colour);
        let seconds = (0..PAUSE_RUN_SECONDS).map(|second| f64::from(second) + 0.5);
        let around_pause = seconds.zip(result.around_pause.iter().copied());
        PAUSE_PANEL.draw_line(&mut picture, around_pause, colour);
        picture.line(&format!("M{legend_x} {}h20", HEIGHT - 16.0), colour, 2);
        picture.text(legend_x + 26.0, HEIGHT - 12.0, Anchor::Start, "#000", label);
        legend_x += 240.0;
    }
    picture.end()
}

impl Panel {
    fn x(&self, value: f64) -> f64 {
        self.left + PANEL_WIDTH * value / self.x_max
    }

    fn draw_axes(&self, picture: &mut Picture, title: &str, x_title: &str) {
        let left = self.left;
        picture.text(left, TOP - 14.0, Anchor::Start, "#000", title);
        for value in ticks(Y_STEP, Y_MAX) {
            picture.line(&format!("M{left} {:.1}h{PANEL_WIDTH}", y(value)), "#ddd", 1);
            picture.text(left - 8.0, y(value) + 4.0, Anchor::End, "#000", value);
        }
        for value in ticks(1.0, self.x_max) {
            picture.text(self.x(value), BOTTOM + 18.0, Anchor::Middle, "#000", value);
        }
        let middle = left + PANEL_WIDTH / 2.0;
        picture.text(middle, BOTTOM + 38.0, Anchor::Middle, "#000", x_title);
    }

    fn draw_line(
        &self,
        picture: &mut Picture,
        points: impl Iterator<Item = (f64, f64)>,
        colour: &str,
    ) {
        let points = points.map(|(across, up)| format!("{:.1} {:.1}", self.x(across), y(up)));
        picture.line(
            &format!("M{}", points.collect::<Vec<_>>().join("L")),
            colour,
            2,
        );
    }
}

fn y(value: f64) -> f64 {
    BOTTOM - (BOTTOM - TOP) * value / Y_MAX
}

fn ticks(step: f64, highest: f64) -> impl Iterator<Item = f64> {
    let values = (0..).map(move |tick| step * f64::from(tick));
    values.take_while(move |value| *value <= highest)
}
