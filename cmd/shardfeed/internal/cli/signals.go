package cli

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"
)

// Interruptible modifies cmd so that SIGINT, SIGTERM, SIGHUP or any of extraSignals cancels its context, which lets
// the command clean up. A second signal kills the process. If SIGHUP is ignored, as under nohup, it stays ignored.
// Interruptible returns cmd.
func Interruptible(cmd *cobra.Command, extraSignals ...os.Signal) *cobra.Command {
	signals := append([]os.Signal{os.Interrupt, syscall.SIGTERM}, extraSignals...)
	if !signal.Ignored(syscall.SIGHUP) {
		signals = append(signals, syscall.SIGHUP)
	}
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx, stop := signal.NotifyContext(cmd.Context(), signals...)
		defer stop()
		context.AfterFunc(ctx, stop)
		cmd.SetContext(ctx)
		return run(cmd, args)
	}
	return cmd
}
