use super::*;

fn allowance(entries: &[&str], namespace: &str, url: &str) -> Option<Allowance> {
    let entries: Vec<String> = entries.iter().map(ToString::to_string).collect();
    AllowList::parse(&entries).unwrap().allowance(namespace, &Destination::parse(url).unwrap()).ok()
}

fn covers(entry: &str, url: &str) -> bool {
    allowance(&[entry], "shop", url).is_some()
}

fn allows(entry: &str, host: &str, address: &str) -> bool {
    allowance(&[entry], "shop", &format!("https://{host}"))
        .is_some_and(|it| it.allows_address(address.parse().unwrap()))
}

#[test]
fn only_a_range_allows_an_internal_address() {
    let internal = "0.0.0.0 127.0.0.1 10.1.2.3 169.254.1.1 100.64.0.1 255.255.255.255 :: ::1 fd00::1 fe80::1 \
                    ::ffff:10.1.2.3 64:ff9b::10.1.2.3 2002:a01:203::";
    for address in internal.split(' ') {
        for entry in ["public", "api.example", "*.example", "*", "https://api.example"] {
            assert!(!allows(entry, "api.example", address), "{entry} {address}");
        }
        assert!(allows(address, "api.example", address), "{address}");
    }
    assert!(allows("10.0.0.0/8", "api.example", "::ffff:10.1.2.3"));
    assert!(!allows("::/0", "api.example", "::ffff:10.1.2.3"));
    assert!(allows("public", "api.example", "2600::1"));
    assert!(!covers("public", "http://127.0.0.1") && !covers("::/0", "http://[::ffff:127.0.0.1]"));
}

#[test]
fn a_private_service_is_allowed_by_name_within_its_networks() {
    let entry = "app.internal network=10.0.0.0/8 network=fd00::/8";
    assert!(allows(entry, "app.internal", "10.1.2.3") && allows(entry, "app.internal", "fd00::1"));
    assert!(!allows(entry, "app.internal", "169.254.1.1") && !allows(entry, "app.internal", "1.2.3.4"));
    assert!(!allows(entry, "db.internal", "10.1.2.3") && !allows(entry, "10.1.2.3", "10.1.2.3"));
}

#[test]
fn names_match_whole_labels() {
    assert!(allows("API.example", "api.example.", "1.2.3.4"));
    assert!(allows("*.shop.example", "a.b.shop.example", "1.2.3.4"));
    assert!(!allows("shop.example", "a.shop.example", "1.2.3.4"));
    assert!(!allows("*.shop.example", "workshop.example", "1.2.3.4"));
}

#[test]
fn an_entry_can_name_a_scheme_and_a_port() {
    for (entry, allowed, refused) in [
        ("https://a.example", "https://a.example:443/b", "http://a.example:443"),
        ("https://a.example", "https://a.example", "https://a.example:8443"),
        ("https://public:*", "https://a.example:8443", "http://a.example"),
        ("a.example:8080", "https://a.example:8080", "https://a.example"),
        ("10.0.0.1:8080", "http://10.0.0.1:8080", "http://10.0.0.1:8081"),
        ("http://10.0.0.1", "http://10.0.0.1", "http://a.example"),
        ("http://[::1]", "http://[0::1]", "http://[::1]:81"),
        ("http://[::1]:81", "http://[::1]:81", "http://[::2]:81"),
        ("https://* network=10.0.0.0/8", "https://10.1.2.3", "https://11.1.2.3"),
    ] {
        assert!(covers(entry, allowed) && !covers(entry, refused), "{entry}");
    }
}

#[test]
fn a_path_prefix_matches_whole_segments_that_cannot_leave_it() {
    for entry in ["http://a.example/hooks", "http://a.example/hooks/"] {
        let covers_path = |path: &str| covers(entry, &format!("http://a.example{path}"));
        for path in ["/hooks", "/hooks/", "/hooks/a%20b/c.d", "/hooks/a%2Fb;c", "/hooks?next=/.."] {
            assert!(covers_path(path), "{path}");
        }
        for path in ["", "/hooks-admin", "/Hooks", "/hooks/../admin", "/hooks/a%2F..", "/hooks//a"] {
            assert!(!covers_path(path), "{path}");
        }
    }
    assert!(covers("http://a.example", "http://a.example//a"));
}

#[test]
fn entries_do_not_lend_each_other_their_parts() {
    let entries = ["http://app:81/hooks network=10.0.0.1 namespace=shop", "public"];
    let reaches_the_service =
        |namespace: &str, url: &str| allowance(&entries, namespace, url).unwrap().allows_address([10, 0, 0, 1].into());
    assert!(reaches_the_service("shop", "http://app:81/hooks"));
    assert!(!reaches_the_service("guest", "http://app:81/hooks"));
    assert!(!reaches_the_service("shop", "http://app:81/admin"));
    assert!(!reaches_the_service("shop", "http://app:82/hooks"));
    assert!(!allowance(&entries, "shop", "http://app:81/hooks").unwrap().allows_path("/admin"));
}

#[test]
fn malformed_entries_are_refused() {
    let destinations = "a.*.example 10.0.0.0/33 10.1 a,b ftp://a a/hooks a:port a:70000 https:// https://user@a \
                        https://10.0.0.0/8 https://a/b?c https://a/b/* https://a/b/../c *.10.0.0.1";
    let options =
        ["a b", "a namespace=", "a namespace=b namespace=c", "a network=b", "public network=::1", "a proxy=b"];
    for entry in destinations.split(' ').chain(options).chain([""]) {
        assert!(Rule::parse(entry).is_err(), "{entry}");
    }
}
