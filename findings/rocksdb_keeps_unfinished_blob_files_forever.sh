#!/usr/bin/env bash
# Found in RocksDB 11.8.1 (conda-forge).
#
# If a process ends during a flush or a compaction, the next open removes the unfinished table file, but never the
# unfinished blob file. It remains after every key has been deleted and compacted away. The purge keeps any blob file
# without a footer (`ShouldKeepFooterlessBlobFile` in db/db_impl/db_impl_files.cc), even if direct blob writes are off.
#
# Requires micromamba, a C++ compiler and access to conda-forge. Prints the observed behavior, and fails if it has
# changed.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
micromamba create --yes --quiet --prefix "$folder/rocksdb" --channel conda-forge rocksdb=11.8.1
cat >"$folder/blobs.cc" <<'PROGRAM'
#include <rocksdb/compaction_filter.h>
#include <rocksdb/db.h>
#include <unistd.h>

using namespace rocksdb;

static void check(const Status& status) {
    if (!status.ok()) throw std::runtime_error(status.ToString());
}

struct ExitHalfway : CompactionFilter {
    const char* Name() const override { return "ExitHalfway"; }
    bool Filter(int, const Slice& key, const Slice&, std::string*, bool*) const override {
        if (key == "150") _exit(0);
        return false;
    }
};

int main(int, char** arguments) {
    bool writes = std::string(arguments[1]) == "write";
    ExitHalfway filter;
    Options options;
    options.create_if_missing = true;
    if (writes) options.compaction_filter = &filter;
    std::unique_ptr<DB> database;
    check(DB::Open(options, arguments[2], &database));
    for (int number = 100; number < 200; number++) {
        std::string key = std::to_string(number);
        check(writes ? database->Put({}, key, std::string(100000, 'x')) : database->Delete({}, key));
    }
    check(database->Flush({}));
    check(database->SetOptions({{"enable_blob_files", "true"}}));
    CompactRangeOptions everything;
    everything.bottommost_level_compaction = BottommostLevelCompaction::kForce;
    check(database->CompactRange(everything, nullptr, nullptr));
}
PROGRAM
c++ -std=c++20 -fno-rtti -I"$folder/rocksdb/include" "$folder/blobs.cc" -o "$folder/blobs" \
    -L"$folder/rocksdb/lib" -Wl,-rpath,"$folder/rocksdb/lib" -lrocksdb
for action in write delete delete; do
    "$folder/blobs" "$action" "$folder/database"
done
left=$(find "$folder/database" \( -name '*.sst' -o -name '*.blob' \) -printf '%f (%s bytes)\n')
echo "data files of the empty database: $left"
if [[ $left != *.blob* || $left == *.sst* ]]; then
    echo "this has changed; expected only a blob file" >&2
    exit 1
fi
echo "as described: an unfinished blob file is never removed"
