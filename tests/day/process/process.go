// Package process starts child processes that never outlive their parent.
package process

import (
	"bufio"
	"io"
	"os/exec"
	"strconv"
	"syscall"
	"time"
)

// Child is a running or finished process.
type Child struct {
	*exec.Cmd
	Input io.WriteCloser
	// Exited is closed once the process has ended and all of its output has been delivered.
	Exited chan struct{}
}

// Command prepares a process that the kernel kills when this one ends.
func Command(words ...string) *exec.Cmd {
	command := exec.Command(words[0], words[1:]...)
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return command
}

// Java returns the command line of a Java client that starts with little CPU time.
func Java(classPath string, arguments ...string) []string {
	options := []string{"java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData",
		"-XX:-PrintWarnings", "-Xverify:none", "-Xmx1g", "-cp", classPath}
	return append(options, arguments...)
}

// Nice wraps a command, so that it runs at a lower priority.
func Nice(niceness int, words ...string) []string {
	return append([]string{"nice", "-n", strconv.Itoa(niceness)}, words...)
}

// Start passes each line of the standard output to onLine, and the standard error to log.
func Start(words []string, log io.Writer, onLine func(string)) (*Child, error) {
	child := &Child{Cmd: Command(words...), Exited: make(chan struct{})}
	child.Stderr = log
	output, err := child.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if child.Input, err = child.StdinPipe(); err != nil {
		return nil, err
	}
	if err := child.Start(); err != nil {
		return nil, err
	}
	go func() {
		for lines := bufio.NewReader(output); ; {
			// The incomplete last line of a killed process is dropped.
			line, err := lines.ReadString('\n')
			if err != nil {
				break
			}
			onLine(line[:len(line)-1])
		}
		child.Wait()
		close(child.Exited)
	}()
	return child, nil
}

// HasExited does not wait.
func (c *Child) HasExited() bool {
	select {
	case <-c.Exited:
		return true
	default:
		return false
	}
}

// Await reports whether the process ends by itself within the timeout. If not, it is killed.
func (c *Child) Await(timeout time.Duration) bool {
	select {
	case <-c.Exited:
		return true
	case <-time.After(timeout):
		c.Kill()
		return false
	}
}

// Kill returns when the process is gone.
func (c *Child) Kill() {
	c.Process.Kill()
	<-c.Exited
}
