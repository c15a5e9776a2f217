package cluster

import (
	"context"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
)

// RootPassword is the password of the user root in a cluster that was started with Options.Auth.
const RootPassword = "root-password"

// Dial returns a gRPC connection to member i that is not logged in.
func (c *Cluster) Dial(i int) (*grpc.ClientConn, error) {
	transport := insecure.NewCredentials()
	if c.clientTLS != nil {
		transport = credentials.NewTLS(c.clientTLS)
	}
	return grpc.NewClient("passthrough:///"+c.members[i].client,
		grpc.WithTransportCredentials(transport), grpc.WithNoProxy())
}

// AsRoot runs calls on a new connection to member i. If auth is enabled, it logs in first.
func (c *Cluster) AsRoot(i int, limit time.Duration,
	calls func(context.Context, *grpc.ClientConn) error,
) error {
	conn, err := c.Dial(i)
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	if c.authEnabled {
		login, err := pb.NewAuthClient(conn).Authenticate(ctx,
			&pb.AuthenticateRequest{Name: "root", Password: RootPassword})
		if err != nil {
			return fmt.Errorf("log in as root: %w", err)
		}
		ctx = metadata.AppendToOutgoingContext(ctx, "token", login.Token)
	}
	return calls(ctx, conn)
}

// AddUser adds a user, and a role of the same name that may read and write the keys with a prefix.
// The last byte of the prefix must not be 0xff.
func (c *Cluster) AddUser(name, password, prefix string) error {
	end := []byte(prefix)
	end[len(end)-1]++
	return c.AsRoot(0, timeout, func(ctx context.Context, conn *grpc.ClientConn) error {
		auth := pb.NewAuthClient(conn)
		if err := addUserWithRole(ctx, auth, name, password); err != nil {
			return err
		}
		_, err := auth.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{
			Name: name,
			Perm: &authpb.Permission{
				PermType: authpb.Permission_READWRITE, Key: []byte(prefix), RangeEnd: end,
			},
		})
		return err
	})
}

func addUserWithRole(ctx context.Context, auth pb.AuthClient, name, password string) error {
	_, err := auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: name, Password: password})
	if err == nil {
		_, err = auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: name})
	}
	if err == nil {
		_, err = auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: name, Role: name})
	}
	if err != nil {
		return fmt.Errorf("add the user %s: %w", name, err)
	}
	return nil
}

func (c *Cluster) enableAuth() error {
	err := c.AsRoot(0, timeout, func(ctx context.Context, conn *grpc.ClientConn) error {
		auth := pb.NewAuthClient(conn)
		if err := addUserWithRole(ctx, auth, "root", RootPassword); err != nil {
			return err
		}
		_, err := auth.AuthEnable(ctx, &pb.AuthEnableRequest{})
		return err
	})
	c.authEnabled = err == nil
	return err
}
