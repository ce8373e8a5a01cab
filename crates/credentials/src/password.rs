//! Random passwords.

/// Generates a password with 128 bits of entropy.
pub fn generate_password() -> String {
    format!("{:032x}", rand::random::<u128>())
}
