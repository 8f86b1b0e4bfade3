// Memory limits with cgroups of version 1 or 2. No existing cgroup is ever changed.

package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"day/process"
)

// CurrentCgroup returns the directory of the memory cgroup of this process, or "".
func CurrentCgroup() (directory string) {
	text, _ := os.ReadFile("/proc/self/cgroup")
	for _, line := range strings.Split(string(text), "\n") {
		if _, path, found := strings.Cut(line, ":memory:"); found {
			return "/sys/fs/cgroup/memory" + path
		}
		if path, found := strings.CutPrefix(line, "0::"); found {
			directory = "/sys/fs/cgroup" + path
		}
	}
	return directory
}

// ProbeCgroup checks that a process can be started under a memory limit in this parent.
func ProbeCgroup(parent string) error {
	cgroup, err := createCgroup(parent, 1<<30)
	if err != nil {
		return err
	}
	defer removeCgroup(cgroup)
	return process.Command(inCgroup(cgroup, []string{"true"})...).Run()
}

func createCgroup(parent string, limitBytes int64) (string, error) {
	cgroup, err := os.MkdirTemp(parent, "trialog-day-")
	if err != nil {
		return "", err
	}
	set := func(name string, value int64) bool {
		file, err := os.OpenFile(filepath.Join(cgroup, name), os.O_WRONLY, 0)
		if err != nil {
			return false
		}
		defer file.Close()
		_, err = fmt.Fprint(file, value)
		return err == nil
	}
	// The files for swap exist only if the kernel accounts for it.
	switch {
	case set("memory.max", limitBytes):
		set("memory.swap.max", 0)
	case set("memory.limit_in_bytes", limitBytes):
		set("memory.memsw.limit_in_bytes", limitBytes)
		// Version 1 counts sockets only once this file has been written. -1 sets no limit.
		set("memory.kmem.tcp.limit_in_bytes", -1)
	default:
		removeCgroup(cgroup)
		return "", fmt.Errorf("%s does not give its children the memory controller", parent)
	}
	return cgroup, nil
}

type cgroupUsage struct {
	// What the kernel cannot reclaim: anonymous memory, files in memory, and sockets.
	totalBytes  int64
	socketBytes int64
}

// sampleCgroup leaves out the page cache, which fills any limit. Version 1 does not charge sockets
// to the limit, so there the total can exceed it.
func sampleCgroup(cgroup string) cgroupUsage {
	text, _ := os.ReadFile(filepath.Join(cgroup, "memory.stat"))
	stat := map[string]int64{}
	for line := range strings.Lines(string(text)) {
		var name string
		var value int64
		fmt.Sscan(line, &name, &value)
		stat[name] = value
	}
	anonymousBytes, socketBytes := stat["anon"], stat["sock"]
	if text, err := os.ReadFile(filepath.Join(cgroup, "memory.kmem.tcp.usage_in_bytes")); err == nil {
		anonymousBytes = stat["rss"]
		fmt.Sscan(string(text), &socketBytes)
	}
	return cgroupUsage{anonymousBytes + stat["shmem"] + socketBytes, socketBytes}
}

// removeCgroup fails while the cgroup has a process.
func removeCgroup(cgroup string) error {
	if err := os.Remove(cgroup); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// inCgroup wraps a command, so that it sees its limit from the start.
func inCgroup(cgroup string, words []string) []string {
	return append([]string{"sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, cgroup}, words...)
}
