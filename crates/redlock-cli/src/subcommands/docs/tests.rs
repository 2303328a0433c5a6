use super::*;

#[test]
fn a_section_has_its_subsections_and_code_and_is_the_first_of_its_name() {
    let first = "## Stop it\n```sh\n# comment\n```\n### Below\ntext\n";
    let page = format!("# Title\n{first}## Next\n## Stop it\n## Last, `really`\nend\n");
    let headings = headings_of(&page);
    for (wanted, expected) in [
        ("STOP IT", Some(first)),
        ("stop-it", Some(first)),
        ("Stop\n    it", Some(first)),
        ("Below", Some("### Below\ntext\n")),
        ("last-really", Some("## Last, `really`\nend\n")),
        ("title", Some(&page)),
        ("comment", None),
        ("stop", None),
    ] {
        assert_eq!(section(&page, &headings, wanted), expected, "{wanted}");
    }
}

#[test]
fn a_reference_is_found_however_a_message_or_a_page_spells_it() {
    let restart = find("operations", "restart").unwrap();
    assert!(restart.starts_with("## Restart\n"), "{restart}");
    for (reference, heading) in [
        ("docs/operations.md", "Restart"),
        ("docs/operations.md,", "Restart."),
        ("docs/operations.md, \"Restart\"", ""),
        ("docs/operations.md).", "Restart"),
        ("docs/operations.md \"Restart\"", ""),
        ("docs/operations.md#restart", "Restart"),
        ("operations, ", "Restart"),
        ("docs/operations.md#restart.", ""),
        ("../docs/OPERATIONS.MD#Restart", ""),
    ] {
        assert_eq!(find(reference, heading), Ok(restart), "{reference}");
    }
}

#[test]
fn each_page_has_a_title_and_a_name_that_selects_it() {
    for page in PAGES {
        assert_eq!(find(page.name(), ""), Ok(page.text), "{}", page.path);
        assert!((5..60).contains(&page.title().len()), "{}", page.title());
    }
}
