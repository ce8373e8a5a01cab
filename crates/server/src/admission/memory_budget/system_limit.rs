//! Detection of the memory limit that the operating system enforces.

use std::path::Path;

/// Returns the size of physical memory or the cgroup (v1 or v2) memory limit, whichever is smaller. The limits of
/// ancestor cgroups are taken into account.
pub fn system_limit_bytes() -> Option<u64> {
    limit_bytes(|path| std::fs::read_to_string(path).unwrap_or_default())
}

fn limit_bytes(read: impl Fn(&Path) -> String) -> Option<u64> {
    let [memory, cgroups, mounts] =
        ["/proc/meminfo", "/proc/self/cgroup", "/proc/self/mountinfo"].map(|path| read(Path::new(path)));
    let physical = crate::admission::resource_usage::kibibytes(&memory, "MemTotal:");
    mounts.lines().filter_map(|mount| cgroup_limit_bytes(mount, &cgroups, &read)).chain(physical).min()
}

/// Returns the process's memory limit in one cgroup hierarchy. `mount` is the hierarchy's line in `mountinfo`.
fn cgroup_limit_bytes(mount: &str, cgroups: &str, read: impl Fn(&Path) -> String) -> Option<u64> {
    let (location, filesystem) = mount.split_once(" - ")?;
    let (controller, files): (_, &[_]) = match filesystem.split(' ').next()? {
        "cgroup" => ("memory", &["memory.limit_in_bytes"]),
        "cgroup2" => ("", &["memory.max", "memory.high"]),
        _ => return None,
    };
    let mut fields = location.split(' ').skip(3);
    let root = fields.next()?;
    let mount_point = Path::new(fields.next()?);
    let mut memberships = cgroups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    let (_, path) = memberships.find(|(controllers, _)| controllers.split(',').any(|name| name == controller))?;
    // A container mounts only its own subtree of the cgroup hierarchy, so make the path relative to that subtree.
    let path = Path::new(path).strip_prefix(root).unwrap_or(Path::new(""));
    let files = path.ancestors().flat_map(|cgroup| files.iter().map(move |file| mount_point.join(cgroup).join(file)));
    files.filter_map(|file| read(&file).trim().parse().ok()).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(cgroups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        let proc =
            [("/proc/meminfo", "MemTotal: 1 kB"), ("/proc/self/cgroup", cgroups), ("/proc/self/mountinfo", mounts)];
        limit_bytes(|path| proc.iter().chain(files).filter(|file| path == file.0).map(|file| file.1).collect())
    }

    #[test]
    fn the_smallest_limit_of_a_v2_cgroup_and_its_ancestors_applies() {
        let mount = "46 36 0:42 / /cg rw shared:9 - cgroup2 cgroup2 rw";
        assert_eq!(
            limit("0::/a/b", mount, &[("/cg/a/b/memory.max", "max\n"), ("/cg/a/memory.max", "500\n")]),
            Some(500)
        );
        assert_eq!(limit("0::/", mount, &[("/cg/memory.max", "500\n"), ("/cg/memory.high", "400\n")]), Some(400));
        assert_eq!(limit("0::/", mount, &[("/cg/memory.max", "max\n")]), Some(1024));
    }

    #[test]
    fn a_v1_limit_is_found_on_a_host_and_in_a_container() {
        let cgroups = "5:cpu:/other\n4:memory:/pod\n0::/";
        let mount = |root| format!("40 36 0:36 {root} /cg rw - cgroup cgroup rw,memory");
        assert_eq!(limit(cgroups, &mount("/"), &[("/cg/pod/memory.limit_in_bytes", "500\n")]), Some(500));
        assert_eq!(limit(cgroups, &mount("/pod"), &[("/cg/memory.limit_in_bytes", "500\n")]), Some(500));
        assert_eq!(limit(cgroups, &mount("/"), &[("/cg/memory.limit_in_bytes", "9223372036854771712\n")]), Some(1024));
    }
}
