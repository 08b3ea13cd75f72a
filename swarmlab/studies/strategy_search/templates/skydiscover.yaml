llm:
  models:
    - name: "@model@"
      api_base: "@api_base@" # the key is in OPENAI_API_KEY
prompt:
  system_message: task.txt
search:
  type: adaevolve
# Programs are short, so the model writes each one as a whole.
diff_based_generation: false
evaluator:
  cascade_evaluation: false # `swarmlab evaluate` itself ends early for bad strategies
  parallel_evaluations: 1 # and uses all processors
  timeout: 600
  max_retries: 0
