//! The names under which a connection is listed.

use std::sync::Arc;

use parking_lot::Mutex;

/// The length to which a client's name is truncated.
const CLIENT_NAME_CHARACTERS_MAX: usize = 128;

/// The client's name, and the user and namespace that a connection last used, for display only. Clones share the values.
#[derive(Debug, Clone, Default)]
pub struct ConnectionLabels(Arc<Mutex<Names>>);

#[derive(Debug, Default)]
struct Names {
    client: String,
    user: String,
    namespace: String,
}

impl ConnectionLabels {
    /// Returns the name that the client gave itself, which is empty until one is set.
    pub fn client_name(&self) -> String {
        self.0.lock().client.clone()
    }

    /// Returns the user's name, which is empty until one is set.
    pub fn user(&self) -> String {
        self.0.lock().user.clone()
    }

    /// Returns the namespace's name, which is empty until one is set.
    pub fn namespace(&self) -> String {
        self.0.lock().namespace.clone()
    }

    /// Records the first name that the client gives itself, without control characters, which a terminal would obey.
    pub fn set_client_name(&self, name: &str) {
        let mut names = self.0.lock();
        if names.client.is_empty() {
            let printable = name.chars().filter(|character| !character.is_control());
            names.client = printable.take(CLIENT_NAME_CHARACTERS_MAX).collect();
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_name_is_printable_and_bounded() {
        let labels = ConnectionLabels::default();
        labels.set_client_name(&format!("a\x1b\n{}", "é".repeat(200)));
        assert_eq!(labels.client_name(), format!("a{}", "é".repeat(127)));
    }
}
