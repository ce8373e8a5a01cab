//! Administration of users and permissions.

use dwell_proto::v1;

use crate::client::{Client, PAGE};
use crate::connection::retry::Policy;
use crate::types::error::Error;

impl Client {
    /// Creates a cluster-wide user and grants it `permission` in this client's namespace.
    ///
    /// If `password` is `None`, the user cannot log in with a password. If `auth_methods` is `None`, all other
    /// authentication methods are allowed.
    ///
    /// # Errors
    ///
    /// - [`Error::AlreadyExists`] if the user exists.
    /// - [`Error::Unknown`] if the response was lost.
    pub async fn add_user(
        &self,
        user: impl Into<String>,
        password: Option<String>,
        administrator: bool,
        permission: v1::Permission,
        auth_methods: Option<v1::AuthMethods>,
    ) -> Result<(), Error> {
        self.add_user_with(v1::AddUserRequest {
            user: user.into(),
            password: password.unwrap_or_default(),
            administrator,
            permission: Some(permission),
            auth_methods,
            ..Default::default()
        })
        .await
    }

    /// Creates a user from a password hash exported by RabbitMQ, so that the existing password keeps working.
    ///
    /// # Errors
    ///
    /// Returns [`Error::InvalidArgument`] if the hash is not a salted SHA-256 hash. The other errors are the same as
    /// for [`Client::add_user`].
    pub async fn import_user(
        &self,
        user: impl Into<String>,
        rabbitmq_password_hash: impl Into<String>,
        administrator: bool,
        permission: v1::Permission,
    ) -> Result<(), Error> {
        self.add_user_with(v1::AddUserRequest {
            user: user.into(),
            rabbitmq_password_hash: rabbitmq_password_hash.into(),
            administrator,
            permission: Some(permission),
            ..Default::default()
        })
        .await
    }

    /// Creates a user with any of the request's options, such as the backup role.
    ///
    /// # Errors
    ///
    /// The errors are the same as for [`Client::add_user`].
    pub async fn add_user_with(&self, message: v1::AddUserRequest) -> Result<(), Error> {
        self.core
            .call(Policy { server_wait: Policy::REVOKE.server_wait, ..Policy::ONCE }, message)
            .await
            .result
            .map(drop)
    }

    /// Removes a user and closes the user's streams and sessions. Resources that the user declared are not deleted. The
    /// response reports the number of such resources, and the nodes that have not confirmed the removal. They may honor
    /// the old access until contact returns.
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if the user does not exist.
    /// - [`Error::FailedPrecondition`] if the user is the last administrator.
    /// - [`Error::Unknown`] if a response was lost and the user no longer existed when the call was retried.
    pub async fn remove_user(&self, user: impl Into<String>) -> Result<v1::RemoveUserResponse, Error> {
        let message = v1::RemoveUserRequest { user: user.into() };
        self.core.call(Policy::REVOKE, message).await.deleted()
    }

    /// Changes a user's password and closes the user's open streams.
    ///
    /// Returns the nodes that have not confirmed the change. They may honor the old access until contact returns.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the user does not exist.
    pub async fn set_password(&self, user: impl Into<String>, password: impl Into<String>) -> Result<Vec<u64>, Error> {
        let message = v1::SetPasswordRequest { user: user.into(), password: password.into() };
        Ok(self.core.call(Policy::REVOKE, message).await.result?.unconfirmed_node_ids)
    }

    /// Replaces a user's permissions in this client's namespace.
    ///
    /// Returns the nodes that have not confirmed the change. They may honor the old access until contact returns.
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if the user does not exist.
    /// - [`Error::InvalidArgument`] if a pattern is invalid.
    pub async fn set_permission(&self, user: impl Into<String>, permission: v1::Permission) -> Result<Vec<u64>, Error> {
        let message = v1::SetPermissionRequest {
            namespace: self.namespace().to_owned(),
            user: user.into(),
            permission: Some(permission),
        };
        Ok(self.core.call(Policy::REVOKE, message).await.result?.unconfirmed_node_ids)
    }

    /// Sets the authentication methods that a user may use.
    ///
    /// Returns the nodes that have not confirmed the change. They may honor the old access until contact returns.
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if the user does not exist.
    /// - [`Error::InvalidArgument`] if no method is enabled.
    pub async fn set_auth_methods(
        &self,
        user: impl Into<String>,
        auth_methods: v1::AuthMethods,
    ) -> Result<Vec<u64>, Error> {
        let message = v1::SetAuthMethodsRequest { user: user.into(), auth_methods: Some(auth_methods) };
        Ok(self.core.call(Policy::REVOKE, message).await.result?.unconfirmed_node_ids)
    }

    /// Returns all users and their permissions, sorted by name.
    pub async fn list_users(&self) -> Result<Vec<v1::User>, Error> {
        let request = |page_token| v1::ListUsersRequest { page_size: PAGE, page_token };
        self.read_pages(request, |page| (page.users, page.next_page_token)).await
    }

    /// Returns the open console sessions of a user, or of all users if `user` is empty.
    pub async fn list_sessions(&self, user: &str) -> Result<Vec<v1::ConsoleSession>, Error> {
        let request = |page_token| v1::ListSessionsRequest { user: user.to_owned(), page_size: PAGE, page_token };
        self.read_pages(request, |page| (page.sessions, page.next_page_token)).await
    }

    /// Ends a console session. The response counts 0 sessions if it was not open, or if an earlier attempt ended it.
    pub async fn end_session(&self, session_id: impl Into<String>) -> Result<v1::EndSessionsResponse, Error> {
        let message = v1::EndSessionsRequest { session_id: session_id.into(), ..Default::default() };
        self.core.call(Policy::REVOKE, message).await.result
    }

    /// Ends all console sessions of a user.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the user does not exist.
    pub async fn end_user_sessions(&self, user: impl Into<String>) -> Result<v1::EndSessionsResponse, Error> {
        let message = v1::EndSessionsRequest { user: user.into(), ..Default::default() };
        self.core.call(Policy::REVOKE, message).await.result
    }
}
