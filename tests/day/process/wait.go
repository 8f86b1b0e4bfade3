package process

import "time"

// Timeout bounds each wait for the cluster. It is the delivery timeout of Java's producer.
const Timeout = 2 * time.Minute

// Retry repeats an attempt until it succeeds. After Timeout it returns the last error.
func Retry(attempt func() error) error {
	deadline := time.Now().Add(Timeout)
	for {
		err := attempt()
		if err == nil || time.Now().After(deadline) {
			return err
		}
		time.Sleep(200 * time.Millisecond)
	}
}
