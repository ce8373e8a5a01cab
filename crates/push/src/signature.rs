//! Message IDs and signatures as specified by Standard Webhooks.

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use dwell_client::Handle;
use ring::{digest, hmac};

/// Returns the `webhook-id` of a message.
///
/// Publishers may reuse a message ID, and another cluster may reuse a handle, but not with the same publish time. The
/// values are hashed because the ID must not contain dots.
pub fn webhook_id(Handle { namespace, queue, sequence }: &Handle, published_at_ms: i64) -> String {
    let hash =
        digest::digest(&digest::SHA256, format!("{namespace}\0{queue}\0{sequence}\0{published_at_ms}").as_bytes());
    format!("msg_{}", BASE64_URL_SAFE_NO_PAD.encode(&hash.as_ref()[..18]))
}

/// The signing keys of a queue.
pub struct Signer(Vec<hmac::Key>);

impl Signer {
    pub fn new(keys: &[Vec<u8>]) -> Signer {
        Signer(keys.iter().map(|key| hmac::Key::new(hmac::HMAC_SHA256, key)).collect())
    }

    /// Returns the value of `webhook-signature`, or `None` if there are no keys. All signatures share one header line,
    /// because libraries disagree about repeated lines.
    pub fn sign(&self, id: &str, timestamp_s: u64, body: &[u8]) -> Option<String> {
        let prefix = format!("{id}.{timestamp_s}.");
        let signatures = self.0.iter().map(|key| {
            let mut context = hmac::Context::with_key(key);
            context.update(prefix.as_bytes());
            context.update(body);
            format!("v1,{}", BASE64_STANDARD.encode(context.sign()))
        });
        signatures.reduce(|line, signature| format!("{line} {signature}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_adds_a_signature_to_one_line() {
        let signature = Signer::new(&[vec![1; 32], vec![2; 32]]).sign("msg_1", 1_700_000_000, b"{}");
        assert_eq!(
            signature.unwrap(),
            "v1,xtZ05xWlw5OgOLjDd6HtOXxhC1OXgHe80DYwEPUhaCI= v1,B76jxFNYhU8fpbYW2E+Cg0LblYAo4nW44TXkEXTsoAs="
        );
        assert_eq!(Signer::new(&[]).sign("msg_1", 0, b""), None);
    }

    #[test]
    fn the_id_depends_on_every_part_of_the_handle_and_the_publish_time() {
        let ids = [("a", "b.c", 1), ("a", "b.c", 2), ("a", "c", 1), ("b", "c", 1), ("ab", ".c", 1)].map(
            |(namespace, queue, sequence)| {
                webhook_id(&Handle { namespace: namespace.into(), queue: queue.into(), sequence }, 0)
            },
        );
        assert!(ids.iter().all(|id| !id.contains('.')));
        assert_eq!(std::collections::BTreeSet::from(ids).len(), 5);
        assert_ne!(webhook_id(&Handle::default(), 1), webhook_id(&Handle::default(), 2));
    }
}
