package clientgo

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/retry"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/elect"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/kube"
)

func runScheduler(ctx context.Context, config *rest.Config, namespace string, lead func(context.Context, fencelock.Token) error) error {
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		return err
	}
	locker, err := kube.New(client, config.Host, namespace, fencelock.TTL(15*time.Second))
	if err != nil {
		return err
	}
	defer locker.Close(context.WithoutCancel(ctx))
	return elect.New(locker, "scheduler").Run(ctx, lead)
}

func savePlan(ctx context.Context, client *http.Client, host, namespace string, configMaps corev1.ConfigMapInterface,
	token fencelock.Token, data map[string]string,
) error {
	fence, err := kube.NewFence(client, host, "/api/v1/namespaces/"+namespace+"/configmaps")
	if err != nil {
		return err
	}
	if err = fence.Admit(ctx, "plan", token); err != nil {
		return err
	}
	return retry.RetryOnConflict(retry.DefaultRetry, func() error {
		plan, err := configMaps.Get(ctx, "plan", metav1.GetOptions{})
		if err != nil {
			return err
		}
		if err = kube.Stamp(plan, token); err != nil { // after every read
			return err
		}
		plan.Data = data
		_, err = configMaps.Update(ctx, plan, metav1.UpdateOptions{})
		return err
	})
}

func TestALeaderWritesBehindTheFenceWithClientGo(t *testing.T) {
	t.Parallel()
	server := testserver.SharedKube(t)
	namespace, config := server.NewNamespace(), configFor(server)
	server.Must("POST", "/api/v1/namespaces/"+namespace+"/configmaps", "metadata: {name: plan}")
	client, err := rest.HTTPClientFor(config)
	require.NoError(t, err)
	configMaps := corev1.NewForConfigOrDie(config).ConfigMaps(namespace)

	require.NoError(t, runScheduler(t.Context(), config, namespace, func(ctx context.Context, token fencelock.Token) error {
		require.NoError(t, savePlan(ctx, client, config.Host, namespace, configMaps, token, map[string]string{"by": "new"}))
		require.ErrorIs(t, savePlan(ctx, client, config.Host, namespace, configMaps, token-1, nil), fencelock.ErrStale)
		return nil
	}))
	plan, err := configMaps.Get(t.Context(), "plan", metav1.GetOptions{})
	require.NoError(t, err)
	require.Equal(t, "new", plan.Data["by"])
}
