// Package ledger has the workload and the ledger that the Go applications share.
package ledger

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

var (
	Servers    = strings.Split(os.Getenv("KAFKA_BOOTSTRAP_SERVERS"), ",")
	IsProducer = os.Args[1] == "produce"
	Settings   = os.Args[2]
)

// Produce calls send once for each record.
func Produce(send func(key, id []byte)) {
	end := time.Now().Add(time.Duration(Must(strconv.Atoi(os.Args[3]))) * time.Second)
	for id := 0; time.Now().Before(end); id++ {
		send([]byte(strconv.Itoa(id%8)), []byte(strconv.Itoa(id)))
		if id%5 == 4 {
			time.Sleep(100 * time.Millisecond)
		}
	}
}

// Report notes the library's result of a send.
func Report(id []byte, err error) {
	if err == nil {
		fmt.Printf("%s ok\n", id)
	} else {
		fmt.Printf("%s failed %q\n", id, err)
	}
}

// Process works on a record, and then notes it.
func Process(id []byte) {
	time.Sleep(100 * time.Millisecond)
	fmt.Printf("%s\n", id)
}

// Warn prints an error after which the application continues.
func Warn(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		time.Sleep(100 * time.Millisecond)
	}
}

// Must ends the application after an error.
func Must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
