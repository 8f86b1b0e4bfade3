// Day runs the same production day against Trialog or Apache Kafka. Run it from the root of the
// repository.
package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"day/cluster"
	"day/workload"
)

func main() {
	if len(os.Args) == 3 && os.Args[1] == workloadCommand {
		var config workload.Config
		exitOnError(json.Unmarshal([]byte(os.Args[2]), &config), 2)
		workload.Main(config)
		return
	}
	options, err := parseOptions()
	exitOnError(err, 2)
	exitOnError(run(options), 1)
}

func exitOnError(err error, code int) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(code)
	}
}

// run owns what must be removed at the end, also after a signal.
func run(options options) (err error) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	config := &options.cluster
	if options.keep == "" {
		config.Home, err = os.MkdirTemp("", "trialog-day-")
		defer os.RemoveAll(config.Home)
	} else {
		config.Home, err = options.keep, os.Mkdir(options.keep, 0o755)
	}
	if err != nil {
		return err
	}
	for _, disk := range options.disks {
		data, err := os.MkdirTemp(disk, "trialog-day-")
		if err != nil {
			return err
		}
		if options.keep == "" {
			defer os.RemoveAll(data)
		}
		config.DataDirs = append(config.DataDirs, data)
	}
	if config.ClassPath, err = compileJava(config.Home); err != nil {
		return err
	}
	if config.ParentCgroup != "" {
		if err := cluster.ProbeCgroup(config.ParentCgroup); err != nil {
			fmt.Fprintln(os.Stderr, "warning: the nodes run without a cgroup:", err)
			config.ParentCgroup = ""
		}
	}
	day := &day{options: options, cluster: cluster.New(*config)}
	defer day.cluster.Close()
	finished := make(chan error)
	go func() { finished <- day.run() }()
	select {
	case err := <-finished:
		return err
	case received := <-signals:
		return fmt.Errorf("stopped by a signal: %v", received)
	}
}
