package child

import (
	"encoding/json"
	"fmt"
	"os"
)

// taskVariable is the environment variable that passes a JSON-encoded task to a subprocess.
const taskVariable = "SHARDFEED_BENCH"

// ForTask returns an unstarted process in which program receives task from [ReadTask]. It panics if task cannot be
// encoded as JSON.
func ForTask(program []string, task any) *Process {
	text, err := json.Marshal(task)
	if err != nil {
		panic(err)
	}
	return &Process{Args: program, Env: []string{taskVariable + "=" + string(text)}}
}

// HasTask reports whether the parent has passed a task to this process.
func HasTask() bool { return os.Getenv(taskVariable) != "" }

// ReadTask returns the task that the parent has passed to [ForTask].
func ReadTask[T any]() (task T, err error) {
	if err := json.Unmarshal([]byte(os.Getenv(taskVariable)), &task); err != nil {
		return task, fmt.Errorf("invalid task in environment variable %s: %w; this command is for internal use by benchmarks", taskVariable, err)
	}
	return task, nil
}
