use std::assert_matches;

use super::*;

#[test]
fn a_missing_compiler_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let table = [
        ("/nonexistent/cc", "/nonexistent/cc cannot be run"),
        ("false", "false failed"),
    ];
    for (compiler, reason) in table {
        let error = compile_clock_library_with(OsStr::new(compiler), directory.path()).unwrap_err();
        assert_matches!(&error, ClusterError::ClocksNotAdjustable { .. });
        assert!(
            error.to_string().contains(reason) && error.to_string().contains("install"),
            "{error}"
        );
    }
}
