package librarytest_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync"
	"testing"
	"time"

	"github.com/hibiken/asynq"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// Workers of asynq do each task once even if memory may hold the queue: scripts move its tasks in Redis. Who looks at the queue sees what it holds.
func TestQueue(t *testing.T) {
	const tasks, processes = 60, 2
	server := redistest.Start(t, redistest.Config{})
	var mu sync.Mutex
	done := make(map[string]int)
	all := make(chan struct{})
	work := func(_ context.Context, task *asynq.Task) error {
		mu.Lock()
		defer mu.Unlock()
		done[string(task.Payload())]++
		if len(done) == tasks {
			select {
			case <-all:
			default:
				close(all)
			}
		}
		_, err := task.ResultWriter().Write(task.Payload())
		return err
	}
	var rdb *redis.Client
	for range processes {
		rdb, _ = attached(t, server)
		worker := asynq.NewServerFromRedisClient(rdb, asynq.Config{Concurrency: 4, Logger: quiet{}, TaskCheckInterval: 100 * time.Millisecond})
		if err := worker.Start(asynq.HandlerFunc(work)); err != nil {
			t.Fatal(err)
		}
		defer worker.Shutdown()
	}
	client := asynq.NewClientFromRedisClient(rdb)
	enqueue := func(i int) error {
		_, err := client.EnqueueContext(t.Context(), asynq.NewTask("work", fmt.Append(nil, i)), asynq.TaskID(fmt.Sprint(i)), asynq.Retention(time.Hour))
		return err
	}
	inspector := asynq.NewInspectorFromRedisClient(rdb)
	for i := range tasks {
		if _, err := inspector.Queues(); err != nil {
			t.Fatal(err)
		}
		if err := enqueue(i); err != nil {
			t.Fatal(err)
		}
	}
	if err := enqueue(0); !errors.Is(err, asynq.ErrTaskIDConflict) {
		t.Errorf("a task that is there already: %v", err)
	}
	select {
	case <-all:
	case <-time.After(time.Minute):
		t.Fatal("the tasks are not done")
	}
	for deadline := time.Now().Add(time.Minute); ; <-time.After(10 * time.Millisecond) { // a worker says so after its function has returned
		info, err := inspector.GetQueueInfo("default")
		if err != nil {
			t.Fatal(err)
		}
		if info.Completed == tasks && info.Processed == tasks {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("the queue says %+v", info)
		}
	}
	if queues, err := inspector.Queues(); err != nil || len(queues) != 1 {
		t.Errorf("there are the queues %v: %v", queues, err)
	}
	if task, err := inspector.GetTaskInfo("default", "7"); err != nil || string(task.Result) != "7" {
		t.Errorf("task 7: %+v, %v", task, err)
	}
	mu.Lock()
	defer mu.Unlock()
	for task, times := range done {
		if times != 1 {
			t.Errorf("task %s was done %d times", task, times)
		}
	}
}

// quiet logs nothing but what is wrong.
type quiet struct{}

func (quiet) Debug(...any)      {}
func (quiet) Info(...any)       {}
func (quiet) Warn(args ...any)  { log.Print(args...) }
func (quiet) Error(args ...any) { log.Print(args...) }
func (quiet) Fatal(args ...any) { log.Fatal(args...) }
