//! `dwell user session`: manages the sessions of the web console.

use clap::Subcommand;
use dwell_client::{Client, ConsoleSession, SessionsEnded};
use serde_json::{Value, json};

use super::change::print_change;
use crate::arguments::GlobalArguments;
use crate::output::{self, Listed, json_fields};
use crate::time::format_time_ms;

#[derive(Debug, Subcommand)]
pub enum SessionCommand {
    /// List open console sessions
    #[command(visible_alias = "ls")]
    List {
        /// User name [default: all users]
        name: Option<String>,
    },
    /// End a console session
    ///
    /// Exits with status 3 if a node has not confirmed the change.
    End {
        /// Session ID, from `dwell user session list`
        session_id: String,
    },
    /// End all console sessions of a user
    ///
    /// The user can log in again. Exits with status 3 if a node has not confirmed the change.
    EndAll {
        /// User name
        name: String,
    },
}

pub async fn run(global: &GlobalArguments, client: &Client, command: SessionCommand) -> anyhow::Result<()> {
    let SessionsEnded { ended, unconfirmed_node_ids } = match command {
        SessionCommand::List { name } => {
            let mut sessions = client.list_sessions(&name.unwrap_or_default()).await?;
            sessions.sort_by_cached_key(|session| (session.user.clone(), session.created_at_ms));
            return output::list(global.output, &sessions);
        }
        SessionCommand::End { session_id } => {
            let response = client.end_session(&session_id).await?;
            anyhow::ensure!(
                response.ended > 0 || !response.unconfirmed_node_ids.is_empty(),
                "session `{session_id}` is not open; run `dwell user session list` to see the IDs"
            );
            response
        }
        SessionCommand::EndAll { name } => client.end_user_sessions(name).await?,
    };
    let text = format!("ended {}", output::plural(ended, "session"));
    print_change(global.output, text, json!({ "ended": ended }), unconfirmed_node_ids)
}

impl Listed<7> for ConsoleSession {
    const COLUMNS: [&str; 7] = ["session", "user", "method", "address", "created", "last used", "expires"];
    const EMPTY: &str = "no sessions";

    fn row(&self) -> [String; 7] {
        let [created, used, expires] = [self.created_at_ms, self.used_at_ms, self.expires_at_ms].map(format_time_ms);
        [self.session_id.clone(), self.user.clone(), self.method.clone(), self.address.clone(), created, used, expires]
    }

    fn to_json(&self) -> Value {
        json_fields! { self => session_id, user, method, address, created_at_ms, used_at_ms, expires_at_ms }
    }
}
