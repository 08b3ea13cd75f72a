llm:
  primary_model: "@model@"
  api_base: "@api_base@" # the key is in OPENAI_API_KEY
prompt:
  template_dir: .
  system_message: task # task.txt
# Programs are short, so the model writes each one as a whole.
diff_based_evolution: false
checkpoint_interval: 10
evaluator:
  cascade_evaluation: false # `swarmlab evaluate` itself ends early for bad strategies
  parallel_evaluations: 1 # and uses all processors
  timeout: 600
  max_retries: 0
