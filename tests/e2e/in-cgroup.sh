#!/bin/sh
# Runs $TEST_BINARY in the cgroup whose directory is $TEST_CGROUP.
echo $$ >"$TEST_CGROUP/cgroup.procs" && exec "$TEST_BINARY" "$@"
