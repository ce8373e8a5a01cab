//! The names under which a connection is listed.

use std::sync::Arc;

use parking_lot::Mutex;

/// The user and namespace that a connection last used, for display only. Clones share the values.
#[derive(Debug, Clone, Default)]
pub struct ConnectionLabels(Arc<Mutex<Names>>);

#[derive(Debug, Default)]
struct Names {
    user: String,
    namespace: String,
}

impl ConnectionLabels {
    /// Returns the user's name, which is empty until one is set.
    pub fn user(&self) -> String {
        self.0.lock().user.clone()
    }

    /// Returns the namespace's name, which is empty until one is set.
    pub fn namespace(&self) -> String {
        self.0.lock().namespace.clone()
    }

    /// Records the name of a user who has authenticated.
    pub fn set_user(&self, user: &str) {
        user.clone_into(&mut self.0.lock().user);
    }

    /// Records the name of an existing namespace.
    pub fn set_namespace(&self, namespace: &str) {
        namespace.clone_into(&mut self.0.lock().namespace);
    }
}
