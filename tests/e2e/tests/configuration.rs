//! Server configuration checks.

use std::process::Output;

use dwell_test_support::environment::dwell_command;

/// Runs `dwell server` without inheriting settings from the test's environment.
fn server(arguments: &[&str], variables: &[(&str, &str)]) -> Output {
    let mut command = dwell_command().unwrap();
    command.arg("server").args(arguments).envs(variables.iter().copied()).output().unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

#[test]
fn checking_a_configuration_shows_sources_and_writes_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("dwell.toml");
    let data = directory.path().join("data");
    std::fs::write(&file, "snapshot_log_entries = 900\n").unwrap();
    let data_dir = ["--data-dir", data.to_str().unwrap()];
    let arguments = [&["--check-config", "--config", file.to_str().unwrap()][..], &data_dir[..]].concat();
    let checked = server(&arguments, &[("DWELL_NODE_ID", "7"), ("DWELL_PORT", "tcp://10.0.0.1:7600")]);
    assert!(checked.status.success(), "{}", text(&checked.stderr));
    let shown = text(&checked.stdout);
    for line in [
        "node_id = 7 # DWELL_NODE_ID".to_owned(),
        format!("snapshot_log_entries = 900 # {}", file.display()),
        format!("data_dir = {data:?} # flag"),
        "join = false # default".to_owned(),
    ] {
        assert!(shown.lines().any(|shown| shown == line), "{line}\nis not in\n{shown}");
    }
    assert!(!data.exists());
}

#[test]
fn invalid_settings_are_named_and_prevent_startup() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("dwell.toml");
    std::fs::write(&file, "nod_id = 7\nelection_timeout_max = 1\n").unwrap();
    let config = ["--config", file.to_str().unwrap()];
    for arguments in [&config[..], &["--check-config", config[0], config[1]][..]] {
        let refused = server(arguments, &[]);
        let error = text(&refused.stderr);
        assert_eq!(refused.status.code(), Some(1), "{error}");
        assert!(error.contains("`nod_id`") && error.contains("did you mean `node_id`?"), "{error}");
        assert!(error.contains("`election_timeout_max`"), "{error}");
    }
    let refused = server(&["--check-config"], &[("DWELL_STATE_MEMORY_BYTE", "1")]);
    assert!(text(&refused.stderr).contains("did you mean `DWELL_STATE_MEMORY_BYTES`?"), "{refused:?}");
    let refused = server(&["--check-config", "--client-address", "0.0.0.0:7600"], &[]);
    assert!(text(&refused.stderr).contains("`client_address` 0.0.0.0:7600 can be reached"), "{refused:?}");
}

#[test]
fn the_example_configuration_is_valid() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("dwell.toml");
    std::fs::write(&file, server(&["--print-example"], &[]).stdout).unwrap();
    assert!(std::fs::metadata(&file).unwrap().len() > 1000);
    let checked = server(&["--check-config", "--config", file.to_str().unwrap()], &[]);
    assert!(checked.status.success(), "{}", text(&checked.stderr));
}
