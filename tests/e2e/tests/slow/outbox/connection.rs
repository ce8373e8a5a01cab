//! The relay connects with the settings that work with `psql`.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use dwell_test_postgres::Postgres;
use dwell_test_support::certificates::Authority;
use dwell_test_support::environment::dwell_command;
use tempfile::TempDir;

use super::fixture::{Fixture, insert};

/// A database, and the directory that is the relay's home and working directory.
struct Setup {
    postgres: Postgres,
    home: TempDir,
}

impl Setup {
    fn start() -> Setup {
        Setup { postgres: Postgres::start().unwrap(), home: tempfile::tempdir().unwrap() }
    }

    /// Requires TLS with a certificate for `host`. Writes it, its key and its CA to `server/`.
    fn require_tls(&mut self, host: &str) {
        let authority = Authority::new().unwrap();
        let directory = self.home.path().join("server");
        let files = authority.sign_for("server", &[host.into()], &[&authority], 2099, &directory).unwrap();
        let (certificate, key) = files.identity.unwrap();
        self.postgres.require_tls(&certificate, &key).unwrap();
    }

    /// Runs `dwell outbox init --apply` with only the given variables, and returns its error, if any.
    fn connect(&self, url: Option<&str>, environment: &[(&str, &str)]) -> Result<(), String> {
        let mut command = dwell_command().unwrap();
        command.env_clear().env("HOME", self.home.path()).envs(environment.iter().copied()).current_dir(&self.home);
        command.args(["outbox", "init", "--apply"]).args(url.map(|url| format!("--database-url={url}")));
        let output = command.output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(!error.contains("secret"), "{error}");
        if output.status.success() { Ok(()) } else { Err(error) }
    }

    /// Connects as the superuser, with `query` added to the URL.
    fn connect_with(&self, query: &str) -> Result<(), String> {
        self.connect(Some(&format!("{}?{query}", self.postgres.url())), &[])
    }
}

#[track_caller]
fn assert_fails(result: Result<(), String>, expected: &str) {
    let error = result.unwrap_err();
    assert!(error.contains(expected), "{error}");
}

fn write(path: &Path, content: &str, mode: u32) {
    fs::write(path, content).unwrap();
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn tls_verifies_the_database() {
    let mut fixture = Fixture::start().await;
    fixture.sql(&insert("q", "publish a"));
    let authority = Authority::new().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let files = authority.sign(&[&authority], 2099, directory.path()).unwrap();
    let (certificate, key) = files.identity.unwrap();
    fixture.postgres.require_tls(&certificate, &key).unwrap();

    let url = format!("{}?sslmode=require", fixture.postgres.url());
    let error = fixture.run(&["--until-empty", "--database-url", &url]).await.unwrap_err();
    assert!(error.contains("--database-ca") && !error.contains("secret"), "{error}");
    fixture.run(&["--until-empty", "--database-ca", files.authority.unwrap().to_str().unwrap()]).await.unwrap();
    assert_eq!(fixture.ids("q").await, ["a"]);
}

#[test]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
fn verify_ca_skips_the_name_but_not_the_issuer() {
    let mut setup = Setup::start();
    assert_fails(setup.connect_with("sslmode=require"), "`sslmode=disable`");
    setup.require_tls("db.example");
    assert_fails(setup.connect_with(""), "`sslmode=verify-full`");
    assert_fails(setup.connect_with("sslmode=verify-full&sslrootcert=server/ca.pem"), "`sslmode=verify-ca`");
    setup.connect_with("sslmode=verify-ca&sslrootcert=server/ca.pem").unwrap();
    setup.connect_with("host=db.example&hostaddr=127.0.0.1&sslrootcert=server/ca.pem&channel_binding=require").unwrap();

    let other = Authority::new().unwrap();
    other.sign(&[&other], 2099, &setup.home.path().join("other")).unwrap();
    assert_fails(setup.connect_with("sslmode=verify-ca&sslrootcert=other/ca.pem"), "--database-ca");

    // The system's CAs vouch only for names.
    let system = [("SSL_CERT_FILE", "server/ca.pem"), ("PGSSLROOTCERT", "system"), ("PGSSLMODE", "verify-ca")];
    let url = setup.postgres.url();
    assert_fails(setup.connect(Some(&url), &system), "subject alternative name");
    setup.connect(Some(&format!("{url}?host=db.example&hostaddr=127.0.0.1")), &system).unwrap();
}

#[test]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
fn a_client_certificate_comes_from_the_url_the_environment_or_the_home_directory() {
    let mut setup = Setup::start();
    setup.require_tls("127.0.0.1");
    let authority = Authority::new().unwrap();
    let files = authority.sign(&[&authority], 2099, setup.home.path()).unwrap();
    setup.postgres.require_client_certificate(&files.authority.unwrap()).unwrap();

    let trust = "sslmode=verify-full&sslrootcert=server/ca.pem";
    assert_fails(setup.connect_with(trust), "client certificate");
    assert_fails(setup.connect_with(&format!("{trust}&sslcert=cert.pem&sslkey=server/key.pem")), "does not belong");
    setup.connect_with(&format!("{trust}&sslcert=cert.pem&sslkey=key.pem")).unwrap();

    let environment = [("PGSSLROOTCERT", "server/ca.pem"), ("PGSSLCERT", "cert.pem"), ("PGSSLKEY", "key.pem")];
    setup.connect(Some(&setup.postgres.url()), &environment).unwrap();

    let defaults = setup.home.path().join(".postgresql");
    fs::create_dir(&defaults).unwrap();
    for (from, to) in [("server/ca.pem", "root.crt"), ("cert.pem", "postgresql.crt"), ("key.pem", "postgresql.key")] {
        fs::rename(setup.home.path().join(from), defaults.join(to)).unwrap();
    }
    setup.connect_with("sslmode=verify-full").unwrap();
}

#[test]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
fn the_environment_and_the_password_file_replace_the_url() {
    let setup = Setup::start();
    let mut session = setup.postgres.session().unwrap();
    session.run("CREATE ROLE relay LOGIN PASSWORD 'secret:@/'; CREATE DATABASE shop OWNER relay").unwrap();
    let port = setup.postgres.port().to_string();
    let location = [("PGHOST", "127.0.0.1"), ("PGPORT", &port), ("PGUSER", "relay"), ("PGDATABASE", "shop")];
    let connect = |variables: &[(&str, &str)]| setup.connect(None, &[&location, variables].concat());
    assert_fails(connect(&[]), "password");
    connect(&[("PGPASSWORD", "secret:@/")]).unwrap();
    setup.connect(Some("postgres://relay:secret%3A%40%2F@"), &location).unwrap();

    let passwords = format!("*:*:other:*:wrong\n127.0.0.1:{port}:shop:relay:secret\\:@/\n");
    write(&setup.home.path().join("passwords"), &passwords, 0o644);
    assert_fails(connect(&[("PGPASSFILE", "passwords")]), "chmod 600");
    write(&setup.home.path().join(".pgpass"), &passwords, 0o600);
    connect(&[]).unwrap();
    assert_fails(connect(&[("PGPASSWORD", "wrong-secret")]), "password authentication failed");
    assert_fails(connect(&[("PGOPTIONS", "-c no_such_setting=1")]), "no_such_setting");
}

#[test]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
fn the_first_host_that_accepts_writes_is_used() {
    let setup = Setup::start();
    let mut read_only = Postgres::start().unwrap();
    read_only.configure("default_transaction_read_only = on").unwrap();
    let hosts = format!("host=/missing,127.0.0.1,localhost&port=,{},{}", read_only.port(), setup.postgres.port());
    setup.connect_with(&hosts).unwrap();
    setup.connect_with(&format!("{hosts}&target_session_attrs=primary")).unwrap();
    assert_fails(setup.connect(Some(&read_only.url()), &[]), "does not allow writes");
}
