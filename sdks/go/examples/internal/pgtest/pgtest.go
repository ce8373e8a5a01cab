// Package pgtest runs a temporary PostgreSQL server with an outbox, for the tests of the examples.
package pgtest

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// nobody is the user and group that replace root, as which PostgreSQL refuses to run.
const nobody = 65534

// Run starts a server, stores its URL in url, and runs the tests. Call it from TestMain.
func Run(m *testing.M, url *string) {
	if err := run(m, url); err != nil {
		log.Fatalf("pgtest: %v", err)
	}
}

func run(m *testing.M, url *string) error {
	programs, err := findPrograms()
	if err != nil {
		return err
	}

	directory, err := os.MkdirTemp("", "dwell-postgres-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(directory)

	var user syscall.SysProcAttr
	if os.Geteuid() == 0 {
		user.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
		if err := os.Chown(directory, nobody, nobody); err != nil {
			return err
		}
	}
	command := func(program string, args ...string) *exec.Cmd {
		c := exec.Command(program, args...)
		c.Dir = directory
		c.Env = []string{"PGDATA=data"}
		c.SysProcAttr = &user
		return c
	}

	initdb := command(programs+"/initdb", "--no-sync", "--no-locale", "--encoding=UTF8", "--auth=trust", "--username=postgres")
	if err := complete(initdb); err != nil {
		return err
	}

	// The server listens only on a Unix socket in its private directory, so it needs no port or password.
	stop, err := serve(command("/bin/sh", "-c", supervisor, programs+"/postgres", "-F", "-h", "", "-k", directory))
	if err != nil {
		return err
	}
	defer stop()
	*url = "postgres:///postgres?user=postgres&host=" + directory

	initOutbox := exec.Command(cmp.Or(os.Getenv("DWELL_BINARY"), "dwell"), "outbox", "init", "--apply")
	initOutbox.Env = []string{"DWELL_OUTBOX_DATABASE_URL=" + *url}
	if err := complete(initOutbox); err != nil {
		return err
	}

	m.Run()
	return nil
}

// supervisor runs a server until its input is closed, which also happens if the tests panic or are killed.
const supervisor = `exec 3<&0; (read -r line <&3; kill -QUIT $$) 2>/dev/null & exec "$0" "$@"`

// serve starts the supervised server, and waits until it accepts connections.
func serve(server *exec.Cmd) (stop func(), err error) {
	input, err := server.StdinPipe()
	if err != nil {
		return nil, err
	}
	output, err := server.StderrPipe()
	if err != nil {
		return nil, err
	}
	if err := server.Start(); err != nil {
		return nil, err
	}
	stop = func() {
		_ = input.Close()
		_ = server.Wait()
	}

	var logged strings.Builder
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if strings.Contains(lines.Text(), "ready to accept connections") {
			go io.Copy(io.Discard, output)
			return stop, nil
		}
		fmt.Fprintln(&logged, lines.Text())
	}
	stop()
	return nil, fmt.Errorf("the server did not start:\n%s", &logged)
}

// findPrograms returns the directory of PostgreSQL's programs, which are on the PATH or where Debian installs them.
func findPrograms() (string, error) {
	debian, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
	for _, candidate := range append([]string{"initdb"}, debian...) {
		if path, err := exec.LookPath(candidate); err == nil {
			path, err = filepath.EvalSymlinks(path)
			return filepath.Dir(path), err
		}
	}
	return "", errors.New("cannot find `initdb`; install it with `tools/setup postgres`")
}

func complete(command *exec.Cmd) error {
	if output, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w: %s", command, err, output)
	}
	return nil
}
