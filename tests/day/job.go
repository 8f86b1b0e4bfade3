// The parent's side of a workload's process. Package workload describes the protocol.

package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"time"

	"day/process"
	"day/workload"
)

const (
	workloadCommand = "run-workload"
	// Longer than a workload's own waits, whose errors say more.
	jobTimeout = process.Timeout + time.Minute
)

type job struct {
	config   workload.Config
	child    *process.Child
	ready    chan struct{}
	lastLine string
}

func startJob(config workload.Config, niceness int, log io.Writer) (*job, error) {
	argument, err := json.Marshal(config)
	if err != nil {
		return nil, err
	}
	// This path stays valid if the executable is rebuilt meanwhile.
	executable := fmt.Sprintf("/proc/%d/exe", os.Getpid())
	words := process.Nice(niceness, executable, workloadCommand, string(argument))
	j := &job{config: config, ready: make(chan struct{})}
	j.child, err = process.Start(words, log, func(line string) {
		if line == workload.Ready {
			close(j.ready)
		} else {
			j.lastLine = line
		}
	})
	return j, err
}

// awaitReady leaves it to finish to report a failure.
func (j *job) awaitReady() {
	select {
	case <-j.ready:
	case <-j.child.Exited:
	case <-time.After(jobTimeout):
		j.child.Kill()
		j.lastLine = "its preparation timed out"
	}
}

func (j *job) begin() { fmt.Fprintln(j.child.Input) }

// finish waits for the workload's result.
func (j *job) finish() (string, error) {
	j.child.Input.Close()
	if !j.child.Await(j.config.Duration + jobTimeout) {
		return "", fmt.Errorf("workload %s timed out", j.config.Name)
	}
	if !j.child.ProcessState.Success() {
		return "", fmt.Errorf("workload %s (%v): %s", j.config.Name, j.child.ProcessState, j.lastLine)
	}
	return j.lastLine, nil
}
