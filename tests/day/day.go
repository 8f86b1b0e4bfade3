// Runs the phases, while the canary and the base load run throughout.

package main

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"day/cluster"
	"day/workload"
)

type day struct {
	options     options
	cluster     *cluster.Cluster
	clientLog   *os.File
	canary      *canary
	baseLoad    *job
	javaAddress string
	report      *report
}

func (d *day) run() error {
	d.report = newReport(d.options)
	if err := d.start(); err != nil {
		return err
	}
	if err := d.runRounds(); err != nil {
		d.report.addFailure("the day ended early, without a check of the ledger", err)
	} else {
		d.checkLedger()
	}
	return d.report.finish()
}

func (d *day) start() (err error) {
	if d.clientLog, err = os.Create(filepath.Join(d.options.cluster.Home, "clients.log")); err != nil {
		return err
	}
	if err := d.cluster.Start(); err != nil {
		return err
	}
	setup, err := startJob(d.workloadConfig("setup", phase{}), 0, d.clientLog)
	if err != nil {
		return err
	}
	setup.begin()
	if _, err := setup.finish(); err != nil {
		return err
	}
	if d.canary, err = startCanary(d.options, d.cluster.Bootstrap(), d.clientLog); err != nil {
		return err
	}
	if d.baseLoad, err = startJob(d.workloadConfig("base-load", phase{}), 0, d.clientLog); err != nil {
		return err
	}
	if d.javaAddress, err = startJavaConsumers(d.options, d.cluster.Bootstrap(), d.clientLog); err != nil {
		return err
	}
	d.baseLoad.awaitReady()
	d.baseLoad.begin()
	time.Sleep(seconds(d.options.warmUpSeconds))
	warmUp := result{name: "warm-up"}
	err = d.observe(&warmUp)
	d.report.check(warmUp)
	return err
}

func (d *day) runRounds() error {
	if d.options.minutes <= 0 {
		return d.runPhases(d.options.phases)
	}
	// A restart would hide a leak.
	repeated := slices.DeleteFunc(slices.Clone(d.options.phases), phase.stopsNodes)
	final := slices.DeleteFunc(slices.Clone(d.options.phases), func(p phase) bool { return !p.stopsNodes() })
	for start := time.Now(); len(repeated) > 0 && time.Since(start).Minutes() < d.options.minutes; {
		if err := d.runPhases(repeated); err != nil {
			return err
		}
		// The nodes close the files of deleted topics meanwhile.
		time.Sleep(3 * time.Second)
		d.report.addRound(time.Since(start), d.cluster.Usage())
	}
	return d.runPhases(final)
}

// runPhases returns an error only if the day cannot continue.
func (d *day) runPhases(phases []phase) error {
	if len(phases) > 0 {
		d.report.beginTable()
	}
	for _, phase := range phases {
		fmt.Fprintln(d.clientLog, time.Now().Format(time.TimeOnly), "phase", phase.name)
		start := time.Now()
		result := result{name: phase.name}
		err := d.runPhase(phase, &result)
		err = cmp.Or(err, d.observe(&result))
		result.duration = time.Since(start)
		d.report.addPhase(result)
		if err != nil {
			return err
		}
	}
	return nil
}

func (d *day) runPhase(phase phase, result *result) error {
	if phase.killsNode {
		return d.replaceNode(result)
	}
	var jobs []*job
	for _, name := range phase.workloads {
		job, err := startJob(d.workloadConfig(name, phase), d.options.niceness, d.clientLog)
		if err != nil {
			return err
		}
		defer job.child.Kill()
		jobs = append(jobs, job)
	}
	for _, job := range jobs {
		job.awaitReady()
	}
	if err := d.endPreparation(result); err != nil {
		return err
	}
	for _, job := range jobs {
		job.begin()
	}
	// A phase that ends sooner would have too few samples.
	minLength := time.After(seconds(d.options.seconds))
	if phase.hasRestarts {
		if err := d.cluster.RollingRestart(); err != nil {
			return err
		}
	}
	for _, job := range jobs {
		summary, err := job.finish()
		d.report.addFailure(phase.name, err)
		if len(jobs) == 1 {
			result.summary = summary
		}
	}
	<-minLength
	return nil
}

func (d *day) replaceNode(result *result) error {
	if reason := d.cluster.WhyNoHealing(); reason != "" {
		result.summary = "skipped: " + reason
		return d.endPreparation(result)
	}
	if err := cmp.Or(d.cluster.PrepareHealing(), d.endPreparation(result)); err != nil {
		return err
	}
	start := time.Now()
	if err := d.cluster.KillAndAwaitHealing(); err != nil {
		return err
	}
	result.summary = fmt.Sprintf("healed %.1f s after the kill", time.Since(start).Seconds())
	return nil
}

// endPreparation drops the latencies so far. Everything else counts during a preparation too.
func (d *day) endPreparation(result *result) error {
	preparation, err := d.canary.takeSamples()
	result.canary.errors = preparation.errors
	return err
}

// observe completes a result once the cluster has recovered.
func (d *day) observe(result *result) error {
	samples, canaryErr := d.canary.takeSamples()
	samples.errors = append(result.canary.errors, samples.errors...)
	result.canary = samples
	healthErr := d.cluster.AwaitHealth()
	observations, err := d.cluster.TakeObservations()
	result.Observations = observations
	return cmp.Or(healthErr, canaryErr, err)
}

func (d *day) checkLedger() {
	summary, loadErr := d.baseLoad.finish()
	err := cmp.Or(loadErr, d.canary.stop(), d.canary.ledger.check(d.cluster.Bootstrap()))
	d.report.addFailure("ledger", err)
	if err == nil {
		fmt.Printf("\nLedger: no loss and no duplicate. Canary: %d records. Base load: %s.\n",
			len(d.canary.ledger.acknowledged), summary)
	}
}

func (d *day) workloadConfig(name string, phase phase) workload.Config {
	config := workload.Config{
		Name:               name,
		Bootstrap:          d.cluster.Bootstrap(),
		DirectAddresses:    d.cluster.DirectAddresses(),
		TLSAddress:         d.cluster.TLSAddress(),
		KeyStore:           d.options.cluster.KeyStore(),
		JavaAddress:        d.javaAddress,
		Duration:           seconds(d.options.seconds * phase.length),
		Scale:              d.options.scale * phase.scale,
		LoadBytesPerSecond: d.options.loadMegabytesPerSecond * 1e6,
		HasRestarts:        phase.hasRestarts,
		KeepsState:         phase.keepsState,
	}
	if !d.options.cluster.IsKafka {
		config.Binary = d.options.cluster.Binary
	}
	return config
}

func seconds(count float64) time.Duration { return time.Duration(count * float64(time.Second)) }
