#!/usr/bin/env bash
# Found in RocksDB 11.8.1 (conda-forge).
#
# After a reopen, `GetLiveFilesMetaData` can report zero entries and zero deletions for table files that have both. The
# counts are loaded lazily, for 20 files at a time unless `max_open_files` is -1 (`Version::UpdateAccumulatedStats` in
# db/version_set.cc), and include/rocksdb/metadata.h does not say that zero can mean unknown. A file with tombstones
# then looks like one without.
#
# Requires micromamba, a C++ compiler and access to conda-forge. Prints the observed behavior, and fails if it has
# changed.
#
# Output seen:
#   written: 100 files, 100 with a deletion, 0 without entries
#   reopened with max_open_files=1000: 100 files, 20 with a deletion, 80 without entries
#   reopened with max_open_files=-1: 100 files, 100 with a deletion, 0 without entries
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
micromamba create --yes --quiet --prefix "$folder/rocksdb" --channel conda-forge rocksdb=11.8.1
cat >"$folder/counts.cc" <<'PROGRAM'
#include <rocksdb/db.h>

#include <iostream>

using namespace rocksdb;

static void check(const Status& status) {
    if (!status.ok()) throw std::runtime_error(status.ToString());
}

static void report(DB& database, const std::string& when) {
    std::vector<LiveFileMetaData> files;
    database.GetLiveFilesMetaData(&files);
    int with_deletion = 0;
    int without_entries = 0;
    for (const auto& file : files) {
        with_deletion += file.num_deletions > 0;
        without_entries += file.num_entries == 0;
    }
    std::cout << when << ": " << files.size() << " files, " << with_deletion << " with a deletion, " << without_entries
              << " without entries\n";
}

int main(int, char** arguments) {
    Options options;
    options.create_if_missing = true;
    options.disable_auto_compactions = true;
    std::unique_ptr<DB> database;
    check(DB::Open(options, arguments[1], &database));
    for (int number = 0; number < 100; number++) {
        check(database->Put({}, "kept " + std::to_string(number), "value"));
        check(database->Delete({}, "deleted " + std::to_string(number)));
        check(database->Flush({}));
    }
    report(*database, "written");

    for (int limit : {1000, -1}) {
        database.reset();
        options.max_open_files = limit;
        check(DB::Open(options, arguments[1], &database));
        report(*database, "reopened with max_open_files=" + std::to_string(limit));
    }
}
PROGRAM
c++ -std=c++20 -fno-rtti -I"$folder/rocksdb/include" "$folder/counts.cc" -o "$folder/counts" \
    -L"$folder/rocksdb/lib" -Wl,-rpath,"$folder/rocksdb/lib" -lrocksdb
seen=$("$folder/counts" "$folder/database")
echo "$seen"
expected="written: 100 files, 100 with a deletion, 0 without entries
reopened with max_open_files=1000: 100 files, 20 with a deletion, 80 without entries
reopened with max_open_files=-1: 100 files, 100 with a deletion, 0 without entries"
[ "$seen" = "$expected" ] || { echo "this has changed; expected: $expected" >&2; exit 1; }
echo "as described: files that have entries and deletions report none"
