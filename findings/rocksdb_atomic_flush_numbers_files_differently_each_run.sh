#!/usr/bin/env bash
# Found in RocksDB 11.8.1 (conda-forge).
#
# With `atomic_flush`, the same single-threaded writes produce checkpoints in which the column families have different
# file numbers from one run to the next. Without it, the numbers are always the same. A flush request keeps its column
# families in a hash map whose keys are pointers (`FlushRequest` in db/db_impl/db_impl.h), so the order depends on heap
# addresses. The data is correct, but a deterministic simulation that sends a checkpoint's files in name order diverges.
#
# Requires micromamba, a C++ compiler and access to conda-forge. Prints the observed behavior, and fails if it has
# changed.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
micromamba create --yes --quiet --prefix "$folder/rocksdb" --channel conda-forge rocksdb=11.8.1
cat >"$folder/checkpoint.cc" <<'PROGRAM'
#include <rocksdb/db.h>
#include <rocksdb/utilities/checkpoint.h>

#include <iostream>
#include <map>

using namespace rocksdb;

static void check(const Status& status) {
    if (!status.ok()) throw std::runtime_error(status.ToString());
}

int main(int, char** arguments) {
    Options options;
    options.create_if_missing = true;
    options.atomic_flush = std::string(arguments[1]) == "on";
    for (int run = 0; run < 30; run++) {
        std::string directory = arguments[2] + std::to_string(run);
        std::unique_ptr<DB> database;
        check(DB::Open(options, directory, &database));
        for (const char* name : {"a", "b", "c", "d"}) {
            ColumnFamilyHandle* family;
            check(database->CreateColumnFamily(options, name, &family));
            check(database->Put(WriteOptions(), family, "key", "value"));
            check(database->DestroyColumnFamilyHandle(family));
        }
        Checkpoint* checkpoint;
        check(Checkpoint::Create(database.get(), &checkpoint));
        check(checkpoint->CreateCheckpoint(directory + "-checkpoint"));
        delete checkpoint;
        std::vector<LiveFileMetaData> files;
        database->GetLiveFilesMetaData(&files);
        std::map<uint64_t, std::string> by_number;
        for (const auto& file : files) by_number[file.file_number] = file.column_family_name;
        for (const auto& [number, name] : by_number) std::cout << name;
        std::cout << '\n';
    }
}
PROGRAM
c++ -std=c++20 -I"$folder/rocksdb/include" "$folder/checkpoint.cc" -o "$folder/checkpoint" \
    -L"$folder/rocksdb/lib" -Wl,-rpath,"$folder/rocksdb/lib" -lrocksdb
orders() {
    "$folder/checkpoint" "$1" "$folder/$1" | sort -u
}
off=$(orders off)
on=$(orders on)
echo "column families by file number in 30 runs, without atomic_flush: ${off//$'\n'/ }"
echo "column families by file number in 30 runs, with atomic_flush: ${on//$'\n'/ }"
if [ "$off" != abcd ] || [ "$(wc -l <<<"$on")" -lt 2 ]; then
    echo "this has changed; expected only abcd without atomic_flush, and several orders with it" >&2
    exit 1
fi
echo "as described: an atomic flush numbers its files differently from run to run"
