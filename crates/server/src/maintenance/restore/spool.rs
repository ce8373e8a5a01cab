//! Keeps a partly received chunk or log entry on disk, so that a slow upload holds no memory.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, Write as _};
use std::path::Path;

use bytes::Bytes;

/// The leading bytes of one item, in a file without a name. Blocks on disk I/O. Discard it after an error.
pub struct Spool {
    file: File,
    size_bytes: usize,
}

impl Spool {
    pub fn create(directory: &Path) -> io::Result<Spool> {
        Ok(Spool { file: tempfile::tempfile_in(directory)?, size_bytes: 0 })
    }

    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    pub fn push(&mut self, data: &[u8]) -> io::Result<()> {
        self.size_bytes += data.len();
        self.file.write_all(data)
    }

    /// Returns the item that ends with `rest`, and starts the next one.
    pub fn complete(&mut self, rest: Bytes) -> io::Result<Bytes> {
        if self.size_bytes == 0 {
            return Ok(rest);
        }
        let mut item = vec![0; self.size_bytes + rest.len()];
        let (start, end) = item.split_at_mut(std::mem::take(&mut self.size_bytes));
        self.file.rewind()?;
        self.file.read_exact(start)?;
        self.file.rewind()?;
        end.copy_from_slice(&rest);
        Ok(item.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_item_has_only_its_own_pieces() {
        let mut spool = Spool::create(&std::env::temp_dir()).unwrap();
        for (pieces, item) in [(vec!["ab", "cd"], "abcd."), (vec!["e"], "e."), (vec![], ".")] {
            for piece in pieces {
                spool.push(piece.as_bytes()).unwrap();
            }
            assert_eq!(spool.complete(".".into()).unwrap(), item);
        }
    }
}
