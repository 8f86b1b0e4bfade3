// Runs `trialog status`, as an operator would.

package workload

import (
	"strings"

	"day/process"
)

// status returns the report of the first node. It may list problems, but the node must respond.
func (r *run) status() string {
	const problemsFound = 1
	command := process.Command(r.Binary, "status", "--bootstrap-server", r.DirectAddresses[0])
	output, err := command.CombinedOutput()
	report := string(output)
	// This advice means that the tool takes the metadata quorum for lost.
	isQuorumLost := strings.Contains(report, "trialog recover")
	if (err != nil && command.ProcessState.ExitCode() != problemsFound) || isQuorumLost {
		fail("trialog status (%v): %s", err, strings.Join(strings.Fields(report), " "))
	}
	return report
}

// reportedLimits returns the lines in which `trialog status` names a limit that was reached.
func (r *run) reportedLimits() string {
	var lines []string
	for line := range strings.Lines(r.status()) {
		if strings.Contains(line, "has reached") {
			lines = append(lines, strings.TrimSpace(line))
		}
	}
	if len(lines) == 0 {
		return "status names no limit"
	}
	return "status: " + strings.Join(lines, " ")
}
