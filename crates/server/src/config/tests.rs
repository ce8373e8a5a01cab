//! Tests for loading and validating the configuration.

use std::path::PathBuf;

use super::load::{closest, misspelled_variables};
use super::*;

#[test]
fn flags_win_over_the_file_which_wins_over_the_defaults() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("dwell.toml");
    std::fs::write(&file, "node_id = 7\nsnapshot_log_entries = 90\n").unwrap();
    let overrides = ConfigOverrides { node_id: Some(8), ..ConfigOverrides::default() };
    let config = Config::load(Some(&file), overrides).unwrap();
    assert_eq!((config.node_id, config.snapshot_log_entries), (8, 90));
    assert_eq!(config.http_address, Config::default().http_address);
}

#[test]
fn a_duration_is_milliseconds_or_text_with_a_unit() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("dwell.toml");
    let load = |value: &str| {
        std::fs::write(&file, format!("replace_node_after_ms = {value}\n")).unwrap();
        Config::load(Some(&file), ConfigOverrides::default())
    };
    for value in ["5400000", "'1h 30m'", "'PT90M'"] {
        assert_eq!(load(value).unwrap().replace_node_after_ms, 5_400_000, "{value}");
    }
    let error = load("'90M'").unwrap_err().to_string();
    assert!(error.contains("`replace_node_after_ms` must not use the ambiguous unit `M`"), "{error}");
}

#[test]
fn an_unknown_key_and_a_missing_file_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("dwell.toml");
    assert!(Config::load(Some(&file), ConfigOverrides::default()).is_err());
    std::fs::write(&file, "nod_id = 7\n").unwrap();
    assert!(Config::load(Some(&file), ConfigOverrides::default()).is_err());
}

#[test]
fn a_url_is_not_accepted_as_a_path() {
    let config = Config { data_dir: "s3://bucket/data".into(), ..Config::default() };
    assert!(matches!(&config.problems()[..], [problem] if problem.field == "data_dir"));
}

#[test]
fn an_archive_in_a_bucket_requires_a_key_unless_unencrypted_is_allowed() {
    let archive = |url: &str| Config { archive_url: Some(url.into()), ..Config::default() };
    for url in ["s3://bucket/dwell", "gs://bucket", "az://container/dwell"] {
        assert!(matches!(&archive(url).problems()[..], [problem] if problem.field == "archive_url"), "{url}");
        assert_eq!(Config { archive_key_file: Some("key".into()), ..archive(url) }.problems(), []);
        assert_eq!(Config { archive_allow_unencrypted: true, ..archive(url) }.problems(), []);
    }
    assert_eq!(archive("/archive").problems(), []);
    assert_eq!(archive("-").problems().len(), 1);
}

#[test]
fn the_cluster_id_file_must_be_outside_the_data_directory() {
    let problems = |file: &str| Config { cluster_id_file: Some(file.into()), ..Config::default() }.problems().len();
    assert_eq!((problems("dwell-data/id"), problems("dwell-data.id")), (1, 0));
}

#[test]
fn a_node_that_joins_has_no_members_of_its_own() {
    let overrides = ConfigOverrides { join: Some(true), ..ConfigOverrides::default() };
    assert!(Config::load(None, overrides.clone()).unwrap().first_members().is_empty());
    let members = Some(vec!["1=a:1,a:2".parse().unwrap()]);
    let error = Config::load(None, ConfigOverrides { members, ..overrides }).unwrap_err();
    assert!(error.to_string().contains("`members` must be empty with `join`"), "{error}");
    assert_eq!(Config::default().first_members().len(), 1);
}

#[test]
fn a_public_port_requires_tls_unless_insecure() {
    let open = |allow_insecure| {
        let client_address = Some(([0, 0, 0, 0], 7600).into());
        Config::load(None, ConfigOverrides { client_address, allow_insecure, ..ConfigOverrides::default() })
    };
    let error = open(None).unwrap_err().to_string();
    assert!(error.starts_with("`client_address` 0.0.0.0:7600 can be reached from other machines"), "{error}");
    assert!(open(Some(true)).is_ok());
}

#[test]
fn the_otlp_endpoint_must_be_an_http_url_without_a_path() {
    let check =
        |endpoint: &str| check::lines(&Config { otlp_endpoint: Some(endpoint.into()), ..Config::default() }.problems());
    for endpoint in ["", "http://127.0.0.1:4317", "https://collector.example", "http://[::1]:4317/"] {
        assert_eq!(check(endpoint), "", "{endpoint}");
    }
    for endpoint in ["collector:4317", "grpc://collector:4317", "http://collector:4318/v1/traces", "http://", "a b"] {
        let problem = "must be http://HOST:PORT or https://HOST:PORT";
        assert_eq!(check(endpoint), format!("`otlp_endpoint` is `{endpoint}`: {problem}"));
    }
}

#[test]
fn single_sign_on_needs_complete_settings_and_secure_urls() {
    let valid = || Config {
        authentication: true,
        oidc_issuer: Some("https://login.example/realms/staff".into()),
        oidc_client_id: "dwell".into(),
        oidc_redirect_url: Some("http://[::1]:7604/login/callback".into()),
        oidc_groups: vec![GroupGrant::default()],
        ..Config::default()
    };
    assert_eq!(valid().problems(), []);
    for (field, config) in [
        ("oidc_issuer", Config { authentication: false, ..valid() }),
        ("oidc_issuer", Config { oidc_issuer: Some("http://localhost.example".into()), ..valid() }),
        ("oidc_client_id", Config { oidc_issuer: None, ..valid() }),
        ("oidc_groups", Config { oidc_groups: Vec::new(), ..valid() }),
        ("oidc_redirect_url", Config { oidc_redirect_url: Some("https://dwell.example".into()), ..valid() }),
    ] {
        assert_eq!(config.problems()[0].field, field);
    }
}

#[test]
fn incomplete_tls_settings_are_rejected() {
    let file = || Some(PathBuf::from("x.pem"));
    let check = |config: Config| check::lines(&config.problems());
    let certificate = Config { client_tls_certificate_file: file(), ..Config::default() };
    assert!(check(certificate.clone()).contains("`client_tls_key_file`"));
    assert_eq!(check(Config { client_tls_key_file: file(), ..certificate }), "");
    assert!(check(Config { client_tls_ca_file: file(), ..Config::default() }).starts_with("`client_tls_ca_file`"));
    let peer = Config { peer_tls_certificate_file: file(), peer_tls_key_file: file(), ..Config::default() };
    assert!(check(peer.clone()).contains("`peer_tls_ca_file`"));
    let peer = Config { peer_tls_ca_file: file(), ..peer };
    assert_eq!(check(peer.clone()), "");
    let joining = Config { join: true, ..peer };
    assert!(check(joining.clone()).starts_with("`join_hosts`"));
    assert!(check(Config { join_hosts: vec!["dwell-1:7601".into()], ..joining.clone() }).contains("without a port"));
    assert_eq!(check(Config { join_hosts: vec!["dwell-1".into(), "::1".into()], ..joining }), "");
}

#[test]
fn node_authentication_requires_authentication_and_tls_on_both_ports() {
    let check = |authentication: bool, clients: bool, peers: bool| {
        let file = |is_set: bool| is_set.then(|| PathBuf::from("x.pem"));
        let config = Config {
            node_authentication: true,
            authentication,
            client_tls_certificate_file: file(clients),
            client_tls_key_file: file(clients),
            peer_tls_certificate_file: file(peers),
            peer_tls_key_file: file(peers),
            peer_tls_ca_file: file(peers),
            ..Config::default()
        };
        check::lines(&config.problems())
    };
    assert_eq!(check(true, true, true), "");
    for problems in [check(false, true, true), check(true, false, true), check(true, true, false)] {
        assert!(problems.starts_with("`node_authentication` requires"), "{problems}");
    }
}

#[test]
fn unknown_keys_are_reported_with_suggestions() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("dwell.toml");
    std::fs::write(&file, "nod_id = 7\nsnapshot_log_entrys = 1\ncolour = 'red'\n").unwrap();
    let error = Config::load(Some(&file), ConfigOverrides::default()).unwrap_err().to_string();
    let wanted = [
        "`colour` in FILE is not a known setting",
        "`nod_id` in FILE is not a known setting: did you mean `node_id`?",
        "`snapshot_log_entrys` in FILE is not a known setting: did you mean `snapshot_log_entries`?",
    ];
    assert_eq!(error.replace(&file.display().to_string(), "FILE"), wanted.join("\n"));
}

#[test]
fn misspelled_variables_are_rejected_and_unrelated_ones_are_ignored() {
    let typos = |names: &[&str]| misspelled_variables(names.iter().map(|name| (*name).to_owned()));
    let found = typos(&["DWELL_NODEID", "DWELL_SERVER", "DWELL_PORT", "DWELL_SERVICE_HOST", "PATH"]);
    assert_eq!(
        found.iter().map(ToString::to_string).collect::<Vec<_>>(),
        ["`DWELL_NODEID` in the environment is not a known setting: did you mean `DWELL_NODE_ID`?"]
    );
    let kubernetes =
        ["DWELL_PORT_7600_TCP", "DWELL_PORT_7600_TCP_ADDR", "DWELL_CLIENT_SERVICE_PORT_GRPC", "DWELL_PEERS_PORT"];
    assert_eq!(typos(&kubernetes), []);
}

#[test]
fn values_have_sources_and_all_problems_are_reported() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("dwell.toml");
    std::fs::write(&file, "snapshot_log_entries = 900\n").unwrap();
    let overrides = ConfigOverrides { node_id: Some(3), ..ConfigOverrides::default() };
    let (_, effective) = Config::load_with_sources(Some(&file), overrides).unwrap();
    let of = |key: &str| {
        let found = effective.iter().find(|effective| effective.key == key).unwrap();
        (found.value.clone().unwrap_or_default(), found.source.clone())
    };
    assert_eq!(of("node_id"), ("3".into(), "flag".into()));
    assert_eq!(of("snapshot_log_entries"), ("900".into(), file.display().to_string()));
    assert_eq!(of("join"), ("false".into(), "default".into()));

    std::fs::write(&file, "connections_max = 0\nstate_memory_bytes = 1\nelection_timeout_ms_max = 100\n").unwrap();
    let error = Config::load(Some(&file), ConfigOverrides::default()).unwrap_err().to_string();
    assert_eq!(
        error,
        "`connections_max` is 0: must be from 10 to 1000000\n\
         `state_memory_bytes` is 1: must be 0, or at least 8388608 (8 MiB)\n\
         `election_timeout_ms_max` is 100: must be greater than `election_timeout_ms_min` (250)"
    );
}

#[test]
fn incomplete_authentication_settings_are_rejected() {
    let check = |config: &Config| check::lines(&config.problems());
    let config = Config { initial_password_file: Some("secret".into()), ..Config::default() };
    assert_eq!(check(&config), "`initial_password_file` requires `authentication`");
    assert_eq!(check(&Config { authentication: true, ..config }), "");
    let nameless = Config { initial_user: String::new(), ..Config::default() };
    assert!(check(&nameless).starts_with("`initial_user`"));
}

#[test]
fn a_public_port_requires_authentication_unless_insecure() {
    let file = || Some(PathBuf::from("x.pem"));
    let open = Config {
        client_address: ([0, 0, 0, 0], 7600).into(),
        client_tls_certificate_file: file(),
        client_tls_key_file: file(),
        ..Config::default()
    };
    let problems = check::lines(&open.problems());
    assert!(problems.contains("set `authentication`") && !problems.contains("has no TLS"), "{problems}");
    assert_eq!(check::lines(&Config { authentication: true, ..open.clone() }.problems()), "");
    assert_eq!(check::lines(&Config { allow_insecure: true, ..open }.problems()), "");
}

#[test]
fn a_public_http_port_causes_a_warning() {
    assert_eq!(Config::default().warnings(), [""; 0]);
    let open = Config { http_address: ([0, 0, 0, 0], 7602).into(), ..Config::default() };
    assert!(matches!(&open.warnings()[..], [warning] if warning.starts_with("`http_address` 0.0.0.0:7602")));
}

#[test]
fn a_world_readable_secret_causes_a_warning() {
    use std::os::unix::fs::PermissionsExt as _;
    let file = tempfile::NamedTempFile::new().unwrap();
    let config = Config { initial_password_file: Some(file.path().to_owned()), ..Config::default() };
    for (mode, warnings) in [(0o640, 0), (0o644, 1)] {
        std::fs::set_permissions(file.path(), std::fs::Permissions::from_mode(mode)).unwrap();
        assert_eq!(config.warnings().len(), warnings);
    }
}

#[test]
fn a_node_that_is_not_a_member_is_refused() {
    let members = Some(vec!["1=a:1,a:2".parse().unwrap()]);
    let overrides = ConfigOverrides { node_id: Some(2), members, ..ConfigOverrides::default() };
    let error = Config::load(None, overrides).unwrap_err();
    assert_eq!(error.to_string(), "`members` must contain this node (ID 2)");
}

#[test]
fn only_similar_keys_are_suggested() {
    assert_eq!(closest("nod_id"), Some("node_id"));
    assert_eq!(closest("election_timeout_min_ms"), Some("election_timeout_ms_min"));
    assert_eq!(closest("snapshot_log_entrys"), Some("snapshot_log_entries"));
    for other in ["port", "server", "service_host", "port_7600_tcp_addr", "binary", "tls_ca"] {
        assert_eq!(closest(other), None, "{other}");
    }
}
