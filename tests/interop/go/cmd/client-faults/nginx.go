package main

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"kvctl/interop/internal/cluster"
	"kvctl/interop/internal/process"
)

// nginx passes the name of the upstream group as the host of each request.
const nginxConfig = `daemon off; master_process off; pid nginx.pid; error_log stderr;
events {}
http {
  access_log off;
  client_body_temp_path temp; proxy_temp_path temp;
  fastcgi_temp_path temp; uwsgi_temp_path temp; scgi_temp_path temp;
  client_body_timeout 1h;
  grpc_read_timeout 10s;
  upstream etcd_cluster { server %[2]s max_fails=0; }
  server { listen %[1]s:2379 http2; location / { grpc_pass grpc://etcd_cluster; } }
  server { listen %[1]s:8080; location / { proxy_pass http://etcd_cluster; } }
}`

func startNginx(c *cluster.Cluster, program string) (*process.Process, error) {
	config := fmt.Sprintf(nginxConfig, c.Host(), strings.Join(c.Endpoints(), " max_fails=0; server "))
	if err := os.WriteFile(filepath.Join(c.Dir(), "nginx.conf"), []byte(config), 0o600); err != nil {
		return nil, err
	}
	command := exec.Command(program, "-p", c.Dir(), "-c", "nginx.conf", "-e", "stderr")
	return process.StartLogged(command, filepath.Join(c.Dir(), "nginx.log"))
}

// checkGateway waits for nginx, and logs in through it over the JSON gateway.
func checkGateway(c *cluster.Cluster) error {
	url := "http://" + c.Host() + ":8080/v3/auth/authenticate"
	login := fmt.Sprintf(`{"name":"root","password":%q}`, cluster.RootPassword)
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		response, err := http.Post(url, "application/json", strings.NewReader(login))
		if err == nil {
			response.Body.Close()
			if response.StatusCode != http.StatusOK {
				return fmt.Errorf("the gateway behind nginx: %s", response.Status)
			}
		}
		if err == nil || time.Now().After(deadline) {
			return err
		}
	}
}
