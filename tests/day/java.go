// Compiles the Java clients, and starts the JVM of the workloads' consumers.

package main

import (
	"cmp"
	"embed"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"day/process"
)

//go:embed java/*.java
var javaSources embed.FS

// compileJava returns the class path of Kafka and the Java clients.
func compileJava(home string) (string, error) {
	jars := cmp.Or(os.Getenv("TRIALOG_KAFKA_JARS"), ".cache/kafka-4.4.0/jars")
	clients := filepath.Join(jars, "kafka-clients-4.4.0.jar")
	if _, err := os.Stat(clients); err != nil {
		return "", fmt.Errorf("%w: tests/run installs Apache Kafka", err)
	}
	if err := os.CopyFS(home, javaSources); err != nil {
		return "", err
	}
	classes := filepath.Join(home, "java")
	javac := process.Command("javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", clients,
		filepath.Join(classes, "Canary.java"), filepath.Join(classes, "Consumers.java"))
	if output, err := javac.CombinedOutput(); err != nil {
		return "", fmt.Errorf("javac: %w\n%s", err, output)
	}
	return fmt.Sprintf("%s:tests/kafka:%s/*", classes, jars), nil
}

// startJavaConsumers returns the address of java/Consumers.java, which ends with this process.
func startJavaConsumers(options options, bootstrap []string, log io.Writer) (string, error) {
	words := process.Java(options.cluster.ClassPath, "Consumers", strings.Join(bootstrap, ","))
	listening := make(chan string)
	child, err := process.Start(process.Nice(options.niceness, words...), log, func(line string) {
		if address, found := strings.CutPrefix(line, "listening "); found {
			listening <- address
		} else {
			fmt.Fprintln(log, line)
		}
	})
	if err != nil {
		return "", err
	}
	select {
	case address := <-listening:
		return address, nil
	case <-child.Exited:
		return "", errors.New("the JVM of the consumers did not start; --keep preserves its log")
	}
}
