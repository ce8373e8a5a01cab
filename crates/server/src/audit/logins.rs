//! Records logins and logouts.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use dwell_machine::{Permission, SyncExternalUser};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::fields;
use super::log::{AuditLog, Limit, Subject};

/// The time after which the same credentials from the same address are recorded again.
const REPEAT_AFTER: Duration = Duration::from_secs(3600);
/// The number of logins to remember. Forgetting one only repeats its record.
const REMEMBERED_MAX: usize = 16_384;

/// An event in a console session.
#[derive(Clone, Copy)]
pub enum SessionEvent<'a> {
    /// `credentials` is `password`, `token` or `oidc`.
    Login {
        credentials: &'a str,
    },
    Logout,
    /// A request that lacked the session's CSRF token.
    CsrfRefused,
    /// A single sign-on that failed. It has a user only if the identity provider has authenticated an account.
    Refused {
        reason: &'a str,
    },
    /// A single sign-on that created, changed or removed its user. `groups` are those that granted the access.
    Provisioned {
        command: &'a SyncExternalUser,
        groups: &'a [&'a str],
    },
}

/// A user, an address and a kind of credentials.
type Client = (String, IpAddr, &'static str);

/// The part of the audit log that records logins.
pub struct LoginAudit {
    log: Arc<AuditLog>,
    recorded_at: Mutex<HashMap<Client, Instant>>,
}

impl LoginAudit {
    pub fn new(log: Arc<AuditLog>) -> LoginAudit {
        LoginAudit { log, recorded_at: Mutex::default() }
    }

    /// Records an authenticated call as a login, unless this client has a recent record. Programs have no login of
    /// their own, because they send their credentials with each call.
    pub fn authenticated(&self, user: &str, from: SocketAddr, credentials: &'static str) {
        let client = (user.to_owned(), from.ip(), credentials);
        let mut recorded_at = self.recorded_at.lock();
        if recorded_at.get(&client).is_some_and(|at| at.elapsed() < REPEAT_AFTER) {
            return;
        }
        if recorded_at.len() >= REMEMBERED_MAX {
            recorded_at.clear();
        }
        recorded_at.insert(client, Instant::now());
        drop(recorded_at);
        let subject = Subject { event: "login", user: user.to_owned(), ..Subject::default() };
        self.log.record(Limit::Logins, subject, json!({ "from": from, "credentials": credentials }));
    }

    /// Records a session event. `user` is empty if it is unknown.
    pub fn session(&self, event: SessionEvent<'_>, user: &str, from: Option<SocketAddr>) {
        let (event, limit, mut details) = match event {
            SessionEvent::Login { credentials } => ("login", Limit::Logins, json!({ "credentials": credentials })),
            SessionEvent::Logout => ("logout", Limit::Logins, json!({})),
            SessionEvent::CsrfRefused => {
                ("denied", Limit::Denials, json!({ "error": "the CSRF token is missing or wrong" }))
            }
            SessionEvent::Provisioned { command, groups } => {
                ("user_provisioned", Limit::Targeted, provisioning(command, groups))
            }
            SessionEvent::Refused { reason } => {
                ("login_refused", Limit::Denials, json!({ "error": fields::text(reason) }))
            }
        };
        details["from"] = json!(from);
        details["session"] = json!(true);
        self.log.record(limit, Subject { event, user: fields::text(user), ..Subject::default() }, details);
    }
}

fn provisioning(command: &SyncExternalUser, groups: &[&str]) -> Value {
    let patterns = |Permission { configure, write, read, recall, view, browse }: &Permission| {
        json!({
            "view": view, "browse": browse, "read": read, "write": write, "recall": recall, "configure": configure,
        })
    };
    json!({
        "issuer": command.identity.issuer,
        "subject": command.identity.subject,
        "groups": groups,
        "removed": command.is_removal(),
        "administrator": command.administrator,
        "permissions": command.permissions.iter().map(|(name, given)| (name, patterns(given))).collect::<Value>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn invented_sign_ons_do_not_displace_the_refusal_of_an_account() {
        let (log, written) = AuditLog::in_memory();
        let logins = LoginAudit::new(log.clone());
        for user in std::iter::repeat_n("", 110).chain(["ada"]) {
            logins.session(SessionEvent::Refused { reason: "no" }, user, "10.0.0.7:1".parse().ok());
        }
        assert_eq!(written().last().unwrap()["user"], "ada");
        log.flush();
        assert_eq!(written()[0]["addresses"], json!(["10.0.0.7"]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_program_is_recorded_once_per_address_and_hour() {
        let (log, written) = AuditLog::in_memory();
        let logins = LoginAudit::new(log);
        for _ in 0..2 {
            for from in ["10.0.0.7:1", "10.0.0.7:2", "10.0.0.8:1"] {
                logins.authenticated("ada", from.parse().unwrap(), "token");
            }
            let login = |from| json!({ "event": "login", "user": "ada", "from": from, "credentials": "token" });
            assert_eq!(written(), ["10.0.0.7:1", "10.0.0.8:1"].map(login));
            tokio::time::advance(REPEAT_AFTER).await;
        }
    }
}
