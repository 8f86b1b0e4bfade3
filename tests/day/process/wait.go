package process

import "time"

// Timeout bounds each wait for the cluster. It is the delivery timeout of Java's producer.
const Timeout = 2 * time.Minute

// Retry repeats an attempt until it succeeds. After Timeout it returns the last error.
func Retry(attempt func() error) error { return RetryFor(Timeout, attempt) }

// RetryFor is Retry with another timeout.
func RetryFor(timeout time.Duration, attempt func() error) error {
	deadline := time.Now().Add(timeout)
	for {
		err := attempt()
		if err == nil || time.Now().After(deadline) {
			return err
		}
		time.Sleep(200 * time.Millisecond)
	}
}
