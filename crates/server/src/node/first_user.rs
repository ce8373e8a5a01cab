//! Creates the initial administrator.

use std::path::Path;
use std::time::Duration;

use dwell_consensus::group::Group;
use dwell_machine::{AuthMethods, Command, Permission, PutUser, PutUserWhen, Reply};

use crate::auth::Secret;
use crate::config::Config;
use crate::node::error::ServerError;

/// The delay before a failed proposal is retried.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// The permission pattern that matches every name.
const ALL: &str = ".*";

/// The credentials of the initial administrator.
pub struct FirstUser {
    name: String,
    password: String,
}

impl FirstUser {
    /// Reads the credentials. Returns `None` if `initial_password_file` is not set.
    pub fn read(config: &Config) -> Result<Option<FirstUser>, ServerError> {
        let Some(file) = &config.initial_password_file else { return Ok(None) };
        let password = first_line(file)
            .map_err(|source| ServerError::InitialPassword { file: file.display().to_string(), source })?;
        Ok(Some(FirstUser { name: config.initial_user.clone(), password }))
    }

    /// Creates the initial administrator once this node becomes the leader, unless users already exist.
    pub async fn create(self, group: Group) {
        let mut leadership = group.leadership.clone();
        let password_hash = match crate::auth::hash(Secret::Password(self.password)).await {
            Ok(password_hash) => password_hash,
            Err(error) => return tracing::error!(%error, "failed to create the initial user"),
        };
        let put = PutUser {
            user: self.name.clone(),
            when: PutUserWhen::First.into(),
            password_hash: Some(password_hash),
            administrator: Some(true),
            permission: Some(Permission {
                configure: ALL.into(),
                write: ALL.into(),
                read: ALL.into(),
                ..Default::default()
            }),
            // Allow only password login, so that a token or certificate with the same name does not grant administrator
            // access.
            auth_methods: Some(AuthMethods { password: true, ..AuthMethods::default() }),
            namespace: String::new(),
        };
        loop {
            if leadership.wait_for(|leadership| leadership.is_local).await.is_err() {
                return;
            }
            match group.proposer.propose(Command::PutUser(put.clone())).await {
                Ok(Reply::Done) => return tracing::info!(user = self.name, "created the initial user"),
                // The cluster already has users, so no initial user is needed.
                Ok(_) => return,
                // This node lost leadership, or has not yet confirmed that all members support this command.
                Err(error) => tracing::debug!(%error, "failed to create the initial user; retrying"),
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }
}

fn first_line(file: &Path) -> std::io::Result<String> {
    let text = std::fs::read_to_string(file)?;
    let password = text.lines().next().unwrap_or_default().to_owned();
    crate::broker::validate::password("password", &password)
        .map_err(|error| std::io::Error::new(std::io::ErrorKind::InvalidData, error.problem))?;
    Ok(password)
}
