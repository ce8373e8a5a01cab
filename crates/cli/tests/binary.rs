//! Smoke test of the `dwell` binary.
//!
//! `cargo test` builds a package's binaries only if the package has an integration test, so this file also ensures that
//! the server is built for the end-to-end tests in `tests/`.

use std::process::Command;

#[test]
fn the_binary_reports_its_version() {
    let output = Command::new(env!("CARGO_BIN_EXE_dwell")).arg("--version").output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains(env!("CARGO_PKG_VERSION")), "{output:?}");
}

#[test]
fn a_command_names_its_feature_only_if_the_build_lacks_it() {
    let directory = tempfile::tempdir().unwrap();
    for (line, feature, is_enabled) in [
        (
            "pod run --config missing.toml --pod-name dwell --bootstrap-nodes 1 --host {ordinal}",
            "kubernetes",
            cfg!(feature = "kubernetes"),
        ),
        ("import rabbitmq --definitions missing.json", "import", cfg!(feature = "import")),
    ] {
        let output =
            Command::new(env!("CARGO_BIN_EXE_dwell")).args(line.split(' ')).current_dir(&directory).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{error}");
        assert_eq!(error.contains(&format!("needs the `{feature}` feature")), !is_enabled, "{error}");
    }
}

#[test]
fn every_command_has_a_manual_page() {
    let directory = tempfile::tempdir().unwrap();
    assert!(Command::new(env!("CARGO_BIN_EXE_dwell")).arg("man").arg(directory.path()).status().unwrap().success());
    let page = |name: &str| std::fs::read_to_string(directory.path().join(name));
    assert!(page("dwell.1").unwrap().contains("DWELL_SERVER"));
    assert!(page("dwell-queue-declare.1").unwrap().contains(".SH EXAMPLES\n.nf\n"));
    assert!(page("dwell-publish.1").unwrap().contains("dwell publish [OPTIONS]"));
    assert!(page("dwell-test-server.1").is_ok());
    assert!(page("dwell-help.1").is_err());
}
