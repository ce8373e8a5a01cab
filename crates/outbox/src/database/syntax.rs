//! libpq's two forms of a connection string: a URL, and `keyword=value` pairs.
//!
//! The driver's parser is not used, because it fails on the parameters that the driver does not implement. The `url`
//! crate accepts only one host.

use percent_encoding::percent_decode_str;

use crate::connect_error::ConnectError::{self, Syntax};

const NEITHER_FORM: &str = "it must start with `postgres://` or `postgresql://`, or consist of `keyword=value` pairs";
const NOT_ENCODED: &str = "percent-encode each `%`, `/`, `@`, `&` and `=` in a name or password, as in `%2F` for `/`";

/// The names and values of parameters, in the order of their appearance.
type Pairs = Vec<(String, String)>;

/// Parses a connection string of either form.
pub(super) fn parse(text: &str) -> Result<Pairs, ConnectError> {
    match text.strip_prefix("postgres://").or_else(|| text.strip_prefix("postgresql://")) {
        Some(rest) => parse_url(rest),
        None => parse_keywords(text),
    }
}

/// Parses `[user[:password]@][host[:port],...][/dbname][?name=value&...]`.
fn parse_url(text: &str) -> Result<Pairs, ConnectError> {
    let (credentials, rest) = text.split_once('@').filter(|(before, _)| !before.contains('/')).unwrap_or(("", text));
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let (location, query) = rest.split_once('?').unwrap_or((rest, ""));
    // This is the end of a password with an `@` or a `/`. As a host or a database, it would appear in errors.
    if location.contains('@') {
        return Err(Syntax(NOT_ENCODED));
    }
    let (servers, dbname) = location.split_once('/').unwrap_or((location, ""));
    let (hosts, ports): (Vec<_>, Vec<_>) = servers.split(',').map(split_port).collect::<Result<_, _>>()?;
    let parts = [
        ("user", user),
        ("password", password),
        ("host", &hosts.join(",")),
        ("port", &ports.join(",")),
        ("dbname", dbname),
    ];
    let mut pairs = Vec::new();
    for (name, value) in parts.into_iter().filter(|(_, value)| !value.is_empty()) {
        pairs.push((name.to_owned(), decode(value)?));
    }
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        let (name, value) = match parameter {
            // libpq accepts this parameter of JDBC.
            "ssl=true" => ("sslmode", "require"),
            _ => parameter.split_once('=').ok_or(Syntax(NOT_ENCODED))?,
        };
        pairs.push((decode(name)?, decode(value)?));
    }
    Ok(pairs)
}

/// Splits `host[:port]`, in which an IPv6 address is in brackets.
fn split_port(server: &str) -> Result<(&str, &str), ConnectError> {
    let (host, port) = match server.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, rest)) => (address, rest.strip_prefix(':').unwrap_or(rest)),
        None => server.split_once(':').unwrap_or((server, "")),
    };
    if port.bytes().all(|byte| byte.is_ascii_digit()) {
        Ok((host, port))
    } else {
        Err(Syntax("the port is not a number; put an IPv6 address in brackets, and write a password's `/` as `%2F`"))
    }
}

fn decode(text: &str) -> Result<String, ConnectError> {
    let is_escape = |rest: &str| rest.get(..2).is_some_and(|code| code.bytes().all(|byte| byte.is_ascii_hexdigit()));
    match percent_decode_str(text).decode_utf8() {
        Ok(decoded) if text.split('%').skip(1).all(is_escape) => Ok(decoded.into_owned()),
        _ => Err(Syntax(NOT_ENCODED)),
    }
}

fn parse_keywords(mut text: &str) -> Result<Pairs, ConnectError> {
    let mut pairs = Vec::new();
    while !text.trim().is_empty() {
        let (name, rest) = text.split_once('=').ok_or(Syntax(NEITHER_FORM))?;
        let name = name.trim();
        if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
            return Err(Syntax(NEITHER_FORM));
        }
        // An empty variable in `user=$NAME password=...` would make the password a part of the name.
        if rest.starts_with(char::is_whitespace) && rest.trim_start().starts_with("password=") {
            return Err(Syntax("the parameter before `password` has no value; write an empty value as `''`"));
        }
        let (value, rest) = take_value(rest.trim_start())?;
        pairs.push((name.to_owned(), value));
        text = rest;
    }
    Ok(pairs)
}

/// Returns the value at the start of `text` without its quotes and escapes, and the text that follows it.
fn take_value(text: &str) -> Result<(String, &str), ConnectError> {
    let quoted = text.strip_prefix('\'');
    let mut characters = quoted.unwrap_or(text).chars();
    let mut value = String::new();
    loop {
        match characters.next() {
            None if quoted.is_some() => return Err(Syntax("a quoted value has no closing quote")),
            None => break,
            Some('\'') if quoted.is_some() => break,
            Some(space) if quoted.is_none() && space.is_ascii_whitespace() => break,
            Some('\\') => value.extend(characters.next()),
            Some(character) => value.push(character),
        }
    }
    Ok((value, characters.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_are_read_as_libpq_reads_them() {
        for (text, expected) in [
            ("postgresql://", ""),
            ("postgres://db/shop", "host=db|dbname=shop"),
            ("postgres://me:@db:5/", "user=me|host=db|port=5"),
            ("postgres://m%40e:a%2F:?#+@db", "user=m@e|password=a/:?#+|host=db"),
            ("postgres://a,[::1]:6,[::2]", "host=a,::1,::2|port=,6,"),
            ("postgres://%2Frun%2Fpg/caf%C3%A9", "host=/run/pg|dbname=café"),
            ("postgres:///?host=/run/pg&user=a@b&options=-c%20a%3Db&", "host=/run/pg|user=a@b|options=-c a=b"),
            ("postgres://db?ssl=true", "host=db|sslmode=require"),
            ("host = db  password='a \\'b\\\\' user=c\\ d options=''", "host=db|password=a 'b\\|user=c d|options="),
            ("password=a=b dbname=", "password=a=b|dbname="),
        ] {
            let pairs: Vec<_> = parse(text).unwrap().iter().map(|(name, value)| format!("{name}={value}")).collect();
            assert_eq!(pairs.join("|"), expected, "{text}");
        }
    }
}
