package redistest

import (
	"context"
	"fmt"
)

// RunReplica is [Run] for a replica of primary: it returns when the replica has the primary's data and follows it.
func RunReplica(ctx context.Context, primary *Server, config Config) (*Server, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	config.primary = primary
	s, err := Run(ctx, config)
	if err != nil {
		return nil, err
	}
	if err := s.AwaitInSync(ctx); err != nil {
		_ = s.Close()
		return nil, err
	}
	return s, nil
}

// AwaitInSync waits until the server, a replica, follows its primary.
func (s *Server) AwaitInSync(ctx context.Context) error {
	return awaitTrue(ctx, "a replica follows its primary", func() error { return s.inSync(ctx) })
}

func (s *Server) inSync(ctx context.Context) error {
	info, err := s.Command(ctx, "INFO", "replication").ToString()
	if err == nil && InfoField(info, "master_link_status") != "up" {
		err = fmt.Errorf("the state of %s:\n%s\nthe end of its log:\n%s", s.Addr(), info, s.Log())
	}
	return err
}
