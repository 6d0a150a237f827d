// Package load is client-worker.ts for clients in Go: the argument is a job as JSON, and each phase prints a line of JSON.
package load

import (
	"encoding/json"
	"fmt"
	"math"
	"math/rand"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

type Phase struct {
	Operation   string
	Concurrency int
	Seconds     float64
}

type Job struct {
	Target     struct{ Endpoints []string }
	Phases     []Phase
	Keys       int
	ValueBytes int
}

// Operations has the calls of a client, by their name in a phase. Reads ignore the value, and fail for a missing key.
type Operations map[string]func(key string, value []byte) error

func ReadJob() (job Job) {
	Must(json.Unmarshal([]byte(os.Args[1]), &job))
	return job
}

func (job Job) Run(operations Operations) {
	noise := make([]byte, 1<<20)
	rand.Read(noise)
	for _, phase := range job.Phases {
		operation := operations[phase.Operation]
		Must(json.NewEncoder(os.Stdout).Encode(measure(phase, func() error {
			at := rand.Intn(len(noise) - job.ValueBytes)
			return operation(KeyName(rand.Intn(job.Keys)), noise[at:at+job.ValueBytes])
		})))
	}
}

func KeyName(number int) string {
	return fmt.Sprintf("bench/%08d", number)
}

func measure(phase Phase, call func() error) map[string]float64 {
	start, cpu := time.Now(), cpuSeconds()
	byCaller := make([][]float64, phase.Concurrency)
	var failed atomic.Int64
	var running sync.WaitGroup
	for caller := range byCaller {
		running.Go(func() {
			for before := start; before.Sub(start).Seconds() < phase.Seconds; before = time.Now() {
				if call() == nil {
					byCaller[caller] = append(byCaller[caller], time.Since(before).Seconds()*1000)
				} else {
					failed.Add(1)
				}
			}
		})
	}
	running.Wait()
	seconds, cpu := time.Since(start).Seconds(), cpuSeconds()-cpu
	latencies := slices.Concat(byCaller...)
	if len(latencies) == 0 {
		Must(fmt.Errorf("every %s failed: %w", phase.Operation, call()))
	}
	slices.Sort(latencies)
	count := float64(len(latencies))
	percentile := func(share float64) float64 { return latencies[int(math.Ceil(share*count))-1] }
	return map[string]float64{
		"operations": count, "seconds": seconds, "failed": float64(failed.Load()), "cpuSeconds": cpu,
		"p50": percentile(0.5), "p99": percentile(0.99), "p999": percentile(0.999),
	}
}

func cpuSeconds() float64 {
	var usage syscall.Rusage
	Must(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return float64(usage.Utime.Nano()+usage.Stime.Nano()) / 1e9
}

func Must(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
