//! The names of objects. No name is the folder of another, because some stores cannot list such objects.

pub const DESCRIPTOR: &str = "repository";
pub const BACKUPS: &str = "backups";
pub const MANIFESTS: &str = "backups/manifests";
pub const ARCHIVE: &str = "archive";
pub const CLAIM: &str = "archive/claim";
pub const STATUSES: &str = "archive/status";
pub const GROUPS: &str = "archive/groups";

/// Returns a name that includes the repository's ID, so that a leftover does not bind the location's next repository.
pub fn owner(repository_id: &[u8]) -> String {
    format!("{DESCRIPTOR}-owner-{}", hex(repository_id))
}

pub fn manifest(id: &str) -> String {
    format!("{MANIFESTS}/{id}")
}

pub fn status(node_id: u64) -> String {
    format!("{STATUSES}/{node_id}")
}

pub fn group(group_id: u64) -> String {
    format!("{GROUPS}/{group_id}")
}

pub fn deleted(group_id: u64) -> String {
    format!("{}/deleted", group(group_id))
}

pub fn expired(group_id: u64) -> String {
    format!("{ARCHIVE}/expired/{group_id}")
}

pub fn bases(group_id: u64) -> String {
    format!("{}/bases", group(group_id))
}

pub fn base(group_id: u64, index: u64) -> String {
    format!("{}/{index:020}", bases(group_id))
}

pub fn log(group_id: u64) -> String {
    format!("{}/log", group(group_id))
}

pub fn segment(group_id: u64, first_index: u64) -> String {
    format!("{}/{first_index:020}", log(group_id))
}

pub fn detached(group_id: u64) -> String {
    format!("{}/detached", group(group_id))
}

/// Returns a name that sorts by `last_index`, which decides when the segment expires. With `last_hash`, a cluster
/// whose history has forked cannot take a name that the archive's own history needs.
pub fn detached_segment(group_id: u64, first_index: u64, last_index: u64, last_hash: u64) -> String {
    format!("{}/{last_index:020}-{first_index:020}-{last_hash:016x}", detached(group_id))
}

pub fn rewinds(group_id: u64) -> String {
    format!("{}/rewinds", group(group_id))
}

pub fn rewind(group_id: u64, index: u64) -> String {
    format!("{}/{index:020}", rewinds(group_id))
}

/// Returns the folder of chunks in `scope`, which is [`BACKUPS`] or a [`group`].
pub fn chunks(scope: &str) -> String {
    format!("{scope}/chunks")
}

pub fn chunk(scope: &str, hash: &[u8]) -> String {
    format!("{}/{}", chunks(scope), hex(hash))
}

pub fn locks(scope: &str) -> String {
    format!("{scope}/locks")
}

pub fn hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .flat_map(|byte| [byte >> 4, byte & 15])
        .filter_map(|digit| char::from_digit(digit.into(), 16))
        .collect()
}
