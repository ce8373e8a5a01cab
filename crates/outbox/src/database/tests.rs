use super::*;

fn database(url: &str, environment: &[(&str, &str)]) -> Result<Database, ConnectError> {
    let variable = |name: &str| environment.iter().find(|(key, _)| *key == name).map(|(_, value)| value.into());
    Database::with_parameters(&Parameters::read(url, variable)?, None)
}

fn error(url: &str, environment: &[(&str, &str)]) -> String {
    database(url, environment).err().unwrap_or_else(|| panic!("{url} is accepted")).to_string()
}

#[test]
fn only_a_local_server_is_reached_without_tls_by_default() {
    for (url, expected) in [
        ("postgres://localhost,[::1],db.example/shop", &[false, false, true][..]),
        ("postgres://db.example/shop?sslmode=allow", &[true]),
        ("postgres://db.example/shop?sslmode=disable&sslrootcert=ca.crt", &[false]),
        ("postgres://127.0.0.1/shop?sslmode=verify-full", &[true]),
        ("postgres://127.0.0.1/shop?sslrootcert=system", &[true]),
        ("host=localhost hostaddr=192.0.2.1", &[true]),
        ("host=/run/postgresql sslmode=require", &[false]),
    ] {
        let database = database(url, &[]).unwrap();
        let uses_tls: Vec<_> = database.servers.iter().map(|server| database.tls.is_used_for(server)).collect();
        assert_eq!(uses_tls, expected, "{url}");
    }
}

#[test]
fn a_parameter_overrides_the_url_which_overrides_the_environment() {
    for (url, expected) in [
        ("", "env:7"),
        ("postgres://a", "a:7"),
        ("postgres://a:1,b", "a:1 b:5432"),
        ("postgres://a:1?host=b,/run&port=2", "b:2 /run/.s.PGSQL.2"),
        ("host='' hostaddr=::1 port=''", "[::1]:5432"),
    ] {
        let database = database(url, &[("PGHOST", "env"), ("PGPORT", "7")]).unwrap();
        assert_eq!(database.servers.iter().map(Server::to_string).collect::<Vec<_>>().join(" "), expected, "{url}");
    }
}

#[test]
fn tcp_options_have_libpqs_names_and_units() {
    let url = "keepalives=1 keepalives_idle=2 keepalives_interval=3 keepalives_count=4 tcp_user_timeout=5";
    let config = database(url, &[]).unwrap().config;
    assert_eq!(config.get_keepalives_idle(), Duration::from_secs(2));
    assert_eq!(config.get_keepalives_interval(), Some(Duration::from_secs(3)));
    assert_eq!(config.get_keepalives_retries(), Some(4));
    assert_eq!(config.get_tcp_user_timeout(), Some(&Duration::from_millis(5)));
}

#[test]
fn a_refusal_names_the_setting_and_the_alternative() {
    for (url, environment, expected) in [
        ("", &[][..], "no database is set"),
        ("", &[("PGSERVICE", "shop")], "`PGSERVICE` is not supported; put the service's parameters in"),
        ("host=a", &[("PGSSLMODE", "on")], "`PGSSLMODE` must be disable, allow,"),
        ("host=a,b,c port=1,2", &[], "`port` must be one port, or"),
        ("host=a,b hostaddr=::1", &[], "`hostaddr` must be a list with one"),
        ("sslcert=client.crt", &[], "`sslkey` must be set"),
        ("gssencmode=require", &[], "encrypt with `sslmode=verify-full`"),
        ("target_session_attrs=standby", &[], "must be any, read-write or primary"),
        ("postgres://a?schema=public", &[], "use --schema"),
        ("postgres://me:pw@?pgbouncer=true", &[], "unknown parameter `pgbouncer`"),
    ] {
        let error = error(url, environment);
        assert!(error.contains(expected), "{url}: {error}");
    }
}

#[test]
fn no_error_quotes_a_part_of_a_password() {
    for url in [
        "postgres://me:secret@secret@db/shop",
        "postgres://me:secret/secret@db/shop",
        "postgres://me:1/secret@db/shop",
        "postgres://me:secret%zz@db/shop",
        "postgres://me:secret/shop",
        "postgres://db/shop?password=secret&secret",
        "postgres://db/shop?password=secret&secret=secret",
        "postgres://db/shop?sslpassword=secret",
        "postgresql+psycopg://me:secret@db/shop?sslmode=require",
        "password=secret secret",
        "password=secret secret=secret",
        "password='secret",
        "user= password=secret",
    ] {
        let error = error(url, &[]);
        assert!(!error.contains("secret"), "{url}: {error}");
    }
}

#[tokio::test]
async fn a_silent_server_does_not_keep_the_next_from_being_tried() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap();
    let database = database(&format!("postgres://{address},%2Fmissing?connect_timeout=1"), &[]).unwrap();
    let error = database.connect().await.err().unwrap().to_string();
    assert!(error.contains(&format!("at {address}: no response")), "{error}");
    assert!(error.contains("nor at /missing/.s.PGSQL.5432"), "{error}");
}
