//! Creates the users that the configuration names: the initial administrator, and `certificate_users`.

use std::path::Path;
use std::time::Duration;

use dwell_consensus::group::Group;
use dwell_machine::{AuthMethods, Command, Permission, PutUser, PutUserWhen, Refusal, Reply};
use dwell_proto::v1;

use crate::auth::Secret;
use crate::broker::validate;
use crate::config::{CertificateUser, Config, Problem};
use crate::node::error::ServerError;

/// The delay before a failed proposal is retried.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// The users that a node creates, unless they exist, when it first becomes the leader.
pub struct InitialUsers {
    administrator: String,
    password: String,
    others: Vec<PutUser>,
}

impl InitialUsers {
    /// Reads the administrator's password and validates the others. Returns `None` if `initial_password_file` is not set.
    pub fn read(config: &Config) -> Result<Option<InitialUsers>, ServerError> {
        let Some(file) = &config.initial_password_file else { return Ok(None) };
        let password = first_line(file)
            .map_err(|source| ServerError::InitialPassword { file: file.display().to_string(), source })?;
        let others = config.certificate_users.iter().map(certificate_user).collect::<Result<_, _>>();
        let others = others.map_err(ServerError::CertificateUser)?;
        Ok(Some(InitialUsers { administrator: config.initial_user.clone(), password, others }))
    }

    /// Waits until this node is the leader, and creates the users.
    pub async fn create(self, group: Group) {
        let password_hash = match crate::auth::hash(Secret::Password(self.password)).await {
            Ok(password_hash) => password_hash,
            Err(error) => return tracing::error!(%error, "failed to create the initial user"),
        };
        let administrator = PutUser {
            user: self.administrator,
            when: PutUserWhen::First.into(),
            password_hash: Some(password_hash),
            administrator: Some(true),
            permission: Some(Permission::all()),
            // Allow only password login, so that a token or certificate with the same name does not grant administrator
            // access.
            auth_methods: Some(AuthMethods { password: true, ..AuthMethods::default() }),
            ..PutUser::default()
        };
        // The others must never precede the administrator, who is created only in a cluster without users.
        for put in std::iter::once(administrator).chain(self.others) {
            match propose_as_leader(&group, &put).await {
                Some(Reply::Done) => tracing::info!(user = put.user, "created the initial user"),
                Some(Reply::Refused(Refusal::NotTheFirstUser | Refusal::UserExists { .. })) => {}
                Some(Reply::Refused(refusal)) => {
                    return tracing::error!(user = put.user, %refusal, "failed to create the initial user");
                }
                Some(_) => {
                    return tracing::error!(user = put.user, "failed to create the initial user: unexpected reply");
                }
                None => return,
            }
        }
    }
}

/// Proposes `put` whenever this node is the leader, until it is applied. Returns `None` if the node stops first.
async fn propose_as_leader(group: &Group, put: &PutUser) -> Option<Reply> {
    let mut leadership = group.leadership.clone();
    loop {
        leadership.wait_for(|leadership| leadership.is_local).await.map(drop).ok()?;
        match group.proposer.propose(Command::PutUser(put.clone())).await {
            Ok(reply) => return Some(reply),
            // This node lost leadership, or has not yet confirmed that all members support this command.
            Err(error) => tracing::debug!(%error, "failed to create the initial user; retrying"),
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

fn certificate_user(user: &CertificateUser) -> Result<PutUser, Problem> {
    let CertificateUser { name, backup, configure, write, read } = user.clone();
    let request = v1::AddUserRequest {
        user: name,
        backup,
        permission: Some(v1::Permission { configure, write, read, ..Default::default() }),
        auth_methods: Some(v1::AuthMethods { certificate: true, ..Default::default() }),
        ..Default::default()
    };
    let (put, _) = validate::add_user(request, None).map_err(|invalid| {
        Problem::new("certificate_users", format!("entry `{}`: `{}` {}", user.name, invalid.field, invalid.problem))
    })?;
    Ok(put)
}

fn first_line(file: &Path) -> std::io::Result<String> {
    let text = std::fs::read_to_string(file)?;
    let password = text.lines().next().unwrap_or_default().to_owned();
    validate::password("password", &password)
        .map_err(|error| std::io::Error::new(std::io::ErrorKind::InvalidData, error.problem))?;
    Ok(password)
}
