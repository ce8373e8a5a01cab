//! Finds the acknowledgements of pings in the input of an HTTP/2 connection.

const HEADER_BYTES: usize = 9;
/// The frame headers of a ping and its acknowledgement: length, type, flags and stream (RFC 9113, section 6.7).
pub(super) const PING: [u8; HEADER_BYTES] = [0, 0, 8, 6, 0, 0, 0, 0, 0];
pub(super) const PING_ACK: [u8; HEADER_BYTES] = [0, 0, 8, 6, 1, 0, 0, 0, 0];
pub(super) const PING_BYTES: usize = HEADER_BYTES + 8;

pub(super) struct AckScanner {
    /// The start of the current frame, and the number of bytes to skip before it.
    frame: Vec<u8>,
    skip: usize,
}

impl AckScanner {
    /// Creates a scanner for input whose first frame follows `preface_bytes` other bytes.
    pub(super) fn new(preface_bytes: usize) -> AckScanner {
        AckScanner { frame: Vec::new(), skip: preface_bytes }
    }

    /// Scans the next part of the input, and passes the payload of each acknowledgement to `found`.
    pub(super) fn scan(&mut self, mut input: &[u8], mut found: impl FnMut(u64)) {
        while let Some(rest @ [_, ..]) = input.get(self.skip..) {
            let wanted = if self.frame.starts_with(&PING_ACK) { PING_BYTES } else { HEADER_BYTES };
            let (part, rest) = rest.split_at(rest.len().min(wanted - self.frame.len()));
            self.frame.extend_from_slice(part);
            input = rest;
            self.skip = 0;
            if let Some(payload) = self.frame.strip_prefix(&PING_ACK) {
                let Ok(payload) = payload.try_into().map(u64::from_be_bytes) else { continue };
                found(payload);
                self.frame.clear();
            } else if let Some(&[high, middle, low, ..]) = self.frame.first_chunk::<HEADER_BYTES>() {
                self.skip = u32::from_be_bytes([0, high, middle, low]) as usize;
                self.frame.clear();
            }
        }
        self.skip -= input.len();
    }
}
