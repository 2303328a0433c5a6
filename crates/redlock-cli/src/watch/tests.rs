use super::*;

#[test]
fn a_full_width_row_is_drawn_without_erase_to_end_of_line() {
    let drawn = "\u{1b}[Habc\nd\u{1b}[K\n\u{1b}[K\n\u{1b}[J";
    assert_eq!(render_screen("abc\nd\n\n", 3, 9), drawn);
}

#[test]
fn middle_lines_are_omitted_if_the_output_is_taller_than_the_terminal() {
    let drawn = |text, rows| render_screen(text, 10, rows).replace("\u{1b}[K", "");
    assert_eq!(drawn("a\nb\nc", 4), "\u{1b}[Ha\nb\nc\n\u{1b}[J");
    let cut = "\u{1b}[Ha\n... 2 lines ...\nd\n\u{1b}[J";
    assert_eq!(drawn("a\nb\nc\nd", 4), cut);
    // A line of 11 characters takes two rows, colours take none.
    assert_eq!(drawn("a\n12345678901\nc\nd", 4), cut);
    assert_eq!(visible_width("\u{1b}[1mNODE\u{1b}[0m  a"), 7);
}
