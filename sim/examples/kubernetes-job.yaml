# Runs 2,000 seeds in eight pods. The results are in the pods' logs, so no volume is needed:
#
#   kubectl apply -f kubernetes-job.yaml
#   kubectl wait --for=condition=complete --timeout=1h job/trialog-sim
#   kubectl logs --selector job-name=trialog-sim --tail=-1 | trialog sim merge -
apiVersion: batch/v1
kind: Job
metadata:
  name: trialog-sim
spec:
  completionMode: Indexed
  completions: 8
  parallelism: 8
  backoffLimit: 8
  template:
    spec:
      restartPolicy: Never
      containers:
        - name: sim
          # Your image, with a shell and trialog on its PATH.
          image: trialog:0.9.0
          command: ["sh", "-c"]
          # Exit codes 1 and 2 are verdicts, which a retry would repeat. The merge reports them.
          args:
            - trialog sim run --nodes 3 --seeds 1..2000 --shard "$JOB_COMPLETION_INDEX/8" --jobs 2 --json || test $? -le 2
          resources:
            requests: { cpu: "2", memory: 512Mi }
            limits: { memory: 1Gi }
