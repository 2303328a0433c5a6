//! A minimal SVG builder for charts, either standalone files or embedded in HTML.

use std::fmt::{Display, Write as _};

use crate::output::escaped;

/// An SVG image under construction. Later elements are drawn on top of earlier ones.
#[derive(Debug, Default)]
pub struct Picture {
    head: String,
    elements: String,
}

/// The alignment of a text relative to its position: SVG's `text-anchor`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Anchor {
    /// The text starts at the position.
    Start,
    /// The text is centred on the position.
    Middle,
    /// The text ends at the position.
    End,
}

impl Picture {
    /// Creates an empty picture of the given size, with a white background and a title that starts
    /// at `x`.
    #[must_use]
    pub fn new(width: f64, height: f64, x: f64, title: &str) -> Self {
        let head = format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" font-family=\"sans-serif\" \
             font-size=\"12\">\n<rect width=\"100%\" height=\"100%\" fill=\"#fff\"/>\n<text x=\"{x}\" y=\"20\" \
             font-size=\"15\">{}</text>\n",
            escaped(title)
        );
        Self {
            head,
            elements: String::new(),
        }
    }

    /// Adds an arbitrary SVG element, styled by its attributes or by the page's CSS.
    pub fn add(&mut self, element: &str, attributes: impl Display, content: &str) {
        // Writing to a string cannot fail.
        let _ = writeln!(
            self.elements,
            "<{element} {attributes}>{content}</{element}>"
        );
    }

    /// Draws a text at the given position.
    pub fn text(&mut self, x: f64, y: f64, anchor: Anchor, colour: &str, text: impl Display) {
        let anchor = match anchor {
            Anchor::Start => "start",
            Anchor::Middle => "middle",
            Anchor::End => "end",
        };
        let place = format!("x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\" fill=\"{colour}\"");
        self.add("text", place, &escaped(&text.to_string()));
    }

    /// Draws a path as a line.
    pub fn line(&mut self, path: &str, colour: &str, width: u32) {
        let stroke_style = format!("fill=\"none\" stroke=\"{colour}\" stroke-width=\"{width}\"");
        self.add("path", format_args!("d=\"{path}\" {stroke_style}"), "");
    }

    /// Fills a path.
    pub fn area(&mut self, path: &str, colour: &str) {
        self.add("path", format_args!("d=\"{path}\" fill=\"{colour}\""), "");
    }

    /// Finishes the picture, and returns it as a standalone SVG document.
    #[must_use]
    pub fn end(self) -> String {
        format!("{}{}</svg>\n", self.head, self.elements)
    }

    /// Finishes the picture, and returns it as an `<svg>` element for an HTML page. `label` is the
    /// description for screen readers.
    #[must_use]
    pub fn end_in_page(self, class: &str, width: f64, height: f64, label: &str) -> String {
        let label = escaped(label);
        format!(
            "<svg class=\"{class}\" viewBox=\"0 0 {width} {height:.1}\" role=\"img\" aria-label=\"{label}\">\n{}</svg>",
            self.elements
        )
    }
}

/// Returns a `<title>` child element, which browsers show as a tooltip. Empty if `text` is empty.
#[must_use]
pub fn tooltip(text: &str) -> String {
    if text.is_empty() {
        return String::new();
    }
    format!("<title>{}</title>", escaped(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_escaped_in_attributes() {
        let svg = Picture::default().end_in_page("chart", 1.0, 1.0, "\"a\" <b>");
        assert!(
            svg.contains("aria-label=\"&quot;a&quot; &lt;b&gt;\">"),
            "{svg}"
        );
    }
}
