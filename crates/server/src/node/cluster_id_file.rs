//! The record, outside the data directory, that a node has belonged to a cluster.
//!
//! Nodes whose volumes are all missing look exactly like the nodes of a first start, and would bootstrap an empty
//! cluster. A flag for the first start would tell the two apart only until someone leaves it in a unit file. This file
//! needs no second step, because the node writes it once it belongs to a cluster.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use dwell_consensus::identity::ClusterId;
use dwell_storage::data_directory::DataDirectory;
use rustix::fs::{Access, access};

use crate::config::{Config, Problem};

/// Checks that starting the node cannot replace an earlier cluster with an empty one, and logs a warning if a later
/// start could. Does not write to disk.
pub fn check_bootstrap(config: &Config) -> Result<(), Problem> {
    if let Some(warning) = warning(config, &fs::read_to_string("/proc/self/mountinfo").unwrap_or_default()) {
        tracing::warn!("{warning}");
    }
    let directory = DataDirectory::new(&config.data_dir);
    // Opening the stores reports an interrupted restore or an unreadable directory.
    if config.join || directory.is_staged() || !directory.is_blank().unwrap_or(false) {
        return Ok(());
    }
    let data_dir = config.data_dir.display();
    let problem = match &config.cluster_id_file {
        None if config.members.is_empty() => {
            tracing::warn!(%data_dir, "no data found; this node starts as a new, empty cluster");
            return Ok(());
        }
        None => format!(
            "is not set, and {data_dir} holds no data. If this is the first start, set it (`--cluster-id-file`) to a \
             new file outside the data volume. Otherwise, check that the volume is mounted and that `data_dir` is \
             correct"
        ),
        Some(file) => match read(file) {
            Ok(None) => return Ok(()),
            Ok(Some(cluster)) => format!(
                "{} shows that this node belonged to cluster {cluster}, but {data_dir} holds no data. Check that the \
                 volume is mounted and that `data_dir` is correct. If only this node's data is lost, replace the node \
                 using a new node ID. If all data is lost, restore a backup, or delete that file on every node to \
                 create an empty cluster. See docs/operations/recovery.md",
                file.display()
            ),
            Err(error) => {
                format!("{} must be a file in an existing directory that this user can write: {error}", file.display())
            }
        },
    };
    Err(Problem::new("cluster_id_file", problem))
}

/// Returns the reason why the node would not notice the loss of its data volume, if any. A joining node needs no file,
/// because it never bootstraps a cluster.
fn warning(config: &Config, mountinfo: &str) -> Option<String> {
    if config.join {
        return None;
    }
    let Some(file) = &config.cluster_id_file else {
        let warning = "`cluster_id_file` is not set, so this node starts as a new, empty cluster if its data is lost, \
                       even if it has peers by then; set it to a file outside the data volume";
        return Some(warning.to_owned());
    };
    let volume = mount_point(&config.data_dir, mountinfo).filter(|volume| volume != Path::new("/"))?;
    (mount_point(file, mountinfo)? == volume).then(|| {
        format!(
            "`cluster_id_file` and `data_dir` are both on the volume at {}, so the loss of that volume would go \
             unnoticed; move the file to another volume",
            volume.display()
        )
    })
}

/// Returns the mount point under which `path` is, or would be created. Device numbers would not do, because a
/// container's volumes are often directories of one file system.
fn mount_point(path: &Path, mountinfo: &str) -> Option<PathBuf> {
    let existing = std::path::absolute(path).ok()?.ancestors().find_map(|ancestor| ancestor.canonicalize().ok())?;
    let points = mountinfo.lines().filter_map(|line| line.split(' ').nth(4));
    points.map(|point| PathBuf::from(point.replace("\\040", " "))).filter(|point| existing.starts_with(point)).max()
}

/// Records the cluster ID durably, if a file is configured. A failure is only logged, because the node has its data.
pub(super) fn record(file: Option<&Path>, cluster_id: ClusterId) {
    let Some(file) = file else { return };
    let write = || {
        if read(file)?.is_some_and(|recorded| recorded == cluster_id.to_string()) {
            return Ok(());
        }
        let mut written = File::create(file)?;
        writeln!(written, "{cluster_id}")?;
        written.sync_all()?;
        File::open(parent(file))?.sync_all()
    };
    if let Err(error) = write() {
        tracing::error!(%error, file = %file.display(), "failed to write `cluster_id_file`");
    }
}

/// Returns the recorded cluster ID, or `None` if the file does not exist but could be created. A missing directory is
/// an error, because it may be on a volume that is not mounted.
fn read(file: &Path) -> io::Result<Option<String>> {
    match fs::read_to_string(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            access(parent(file), Access::WRITE_OK)?;
            Ok(None)
        }
        text => Ok(Some(text?.trim().to_owned())),
    }
}

fn parent(file: &Path) -> &Path {
    file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_without_data_bootstraps_only_if_it_has_never_belonged_to_a_cluster() {
        let root = tempfile::tempdir().unwrap();
        let file = root.path().join("id");
        let members = vec!["1=a:1,a:2".parse().unwrap()];
        let unset = Config { data_dir: root.path().join("data"), members, ..Config::default() };
        let with = |file: &Path| Config { cluster_id_file: Some(file.to_owned()), ..unset.clone() };
        let refusal = |config: &Config| check_bootstrap(config).unwrap_err().problem;
        assert!(refusal(&unset).starts_with("is not set"));
        assert!(refusal(&with(&root.path().join("unmounted/id"))).contains("existing directory"));
        assert_eq!(check_bootstrap(&with(&file)), Ok(()));

        record(Some(&file), ClusterId(7));
        assert!(refusal(&with(&file)).contains("cluster 0000000000000007"));
        let single = Config { members: Vec::new(), ..with(&file) };
        assert!(check_bootstrap(&single).is_err());
        assert_eq!(check_bootstrap(&Config { join: true, ..single }), Ok(()), "a replacement node");

        fs::create_dir(&unset.data_dir).unwrap();
        DataDirectory::new(&unset.data_dir).write_cluster_id(8).unwrap();
        assert_eq!((check_bootstrap(&with(&file)), check_bootstrap(&unset)), (Ok(()), Ok(())), "a restored node");
    }

    #[test]
    fn a_file_that_is_unset_or_on_the_data_volume_causes_a_warning() {
        let root = tempfile::tempdir().unwrap();
        let volume = root.path().canonicalize().unwrap().join("data volume");
        fs::create_dir(&volume).unwrap();
        let unmounted = "1 0 8:1 / / rw";
        let mounted = format!("2 1 8:2 / {} rw\n{unmounted}", volume.display().to_string().replace(' ', "\\040"));
        let unset = Config { data_dir: volume.join("data"), ..Config::default() };
        let within = |directory: &Path| Config { cluster_id_file: Some(directory.join("id")), ..unset.clone() };
        assert!(warning(&unset, unmounted).unwrap().contains("is not set"));
        assert!(warning(&within(&volume), &mounted).unwrap().contains("both on the volume"));
        assert_eq!(warning(&within(&volume), unmounted), None);
        assert_eq!(warning(&within(root.path()), &mounted), None);
        assert_eq!(warning(&Config { join: true, ..unset }, &mounted), None);
    }
}
